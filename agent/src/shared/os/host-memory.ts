import { totalmem } from 'node:os'

const SMALL_HOST_BYTES = 2 ** 30

/** Of the host, or of the container if that has less. */
export function hostMemoryBytes(): number {
  return Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY)
}

/** There our processes give up speed for memory, which nginx needs more: during a reload it has two sets of workers. */
export function isSmallHost(bytes = hostMemoryBytes()): boolean {
  return bytes <= SMALL_HOST_BYTES
}
