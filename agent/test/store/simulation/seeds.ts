/** How the simulators choose their seeds. */
import { execFileSync } from 'node:child_process'
import { UsageError } from '../../../../scripts/lib/command-line.ts'

/**
 * These seeds depend on the commit, so each commit tests new ones and every run of a commit the
 * same.
 */
export function drawnFirst(least: number): number {
  try {
    const hash = execFileSync('git', ['rev-parse', 'HEAD'], { encoding: 'utf8' })
    return least + Number.parseInt(hash.slice(0, 7), 16)
  } catch {
    return least
  }
}

/** Reads the value of a flag. @throws UsageError */
export function whole(name: string, text: string, least: number): number {
  const value = Number(text)
  if (!Number.isSafeInteger(value) || value < least) {
    throw new UsageError(`--${name} must be a whole number of at least ${least}, not "${text}"`)
  }
  return value
}
