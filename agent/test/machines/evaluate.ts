/** Runs a test's code beside the parts of a state machine's process that replace globals, and so in a process of its own. */
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { buildSync } from 'esbuild'
import { ROOT } from '../../../scripts/lib/layout.ts'

/** @param contents imports from the folder `memory`, and prints JSON */
export function evaluate(contents: string) {
  const resolveDir = join(ROOT, 'agent/src/machines/process/memory')
  const options = { bundle: true, platform: 'node', format: 'esm', write: false } as const
  const [bundle] = buildSync({ ...options, stdin: { contents, resolveDir } }).outputFiles
  const env = { TZ: 'UTC', LC_ALL: 'en_US.UTF-8' }
  const args = ['--input-type=module']
  return JSON.parse(execFileSync(process.execPath, args, { input: bundle?.text, env }).toString())
}
