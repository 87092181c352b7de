/** Runs system programs. */

import { spawnSync } from 'node:child_process'

/** `text` is the output, or the reason why the program could not start. */
export function run(program: string, args: readonly string[]): { ok: boolean; text: string } {
  const { status, stdout, stderr, error } = spawnSync(program, args, { encoding: 'utf8' })
  return { ok: status === 0, text: error?.message ?? `${stdout}${stderr}` }
}

/** @throws Error with the output unless the program exits with 0 */
export function must(program: string, args: readonly string[]): void {
  const { ok, text } = run(program, args)
  if (!ok) throw new Error(`${program} ${args[0] ?? ''}: ${text.trim()}`)
}
