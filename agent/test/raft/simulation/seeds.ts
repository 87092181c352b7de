/** How the simulators read the flags for their seeds. */
import { UsageError } from '../../../../scripts/lib/command-line.ts'

/** Reads the value of a flag. @throws UsageError */
export function whole(name: string, text: string, least: number): number {
  const value = Number(text)
  if (!Number.isSafeInteger(value) || value < least) {
    throw new UsageError(`--${name} must be a whole number of at least ${least}, not "${text}"`)
  }
  return value
}
