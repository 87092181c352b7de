import { totalmem } from 'node:os'

/** Of the host, or of the container if that has less. */
export function hostMemoryBytes(): number {
  return Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY)
}
