/** How the programs of this repository read their command line, and how they fail. */

import { parseArgs } from 'node:util'
import { messageOf } from '../../agent/src/lib/pure/error-message.ts'

/** The command line is wrong. The exit code is 2. */
export class UsageError extends Error {}

/** `parseArgs` of Node, without the advice that it adds to its errors. @throws UsageError */
export const parseLine: typeof parseArgs = config => {
  try {
    return parseArgs(config)
  } catch (error) {
    throw new UsageError(messageOf(error).split(/\.\s|\n/)[0])
  }
}

/** Runs a program, and prints why it fails. @returns its exit code */
export async function runProgram(
  name: string,
  main: () => number | Promise<number>,
): Promise<number> {
  try {
    return await main()
  } catch (error) {
    const isUsage = error instanceof UsageError
    console.error(`${name}: ${sentenceOf(error)}${isUsage ? '; see --help' : ''}`)
    return isUsage ? 2 : 1
  }
}

/** Node's "ENOENT: no such file or directory, open 'x'" becomes "x: no such file or directory". */
function sentenceOf(error: unknown): string {
  return messageOf(error).replace(/^E[A-Z]+: ([^,]+), \w+ '([^']+)'$/, '$2: $1')
}

/** @throws UsageError */
export function whole(
  text: string | undefined,
  otherwise: number,
  { name, min, max }: { readonly name: string; readonly min: number; readonly max: number },
): number {
  if (text === undefined) return otherwise
  const value = Number(text)
  if (!/^[0-9]+$/.test(text) || value < min || value > max) {
    throw new UsageError(`${name} must be a number from ${min} to ${max}, not "${text}"`)
  }
  return value
}
