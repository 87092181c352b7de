import { totalmem } from 'node:os'

const SMALL_HOST_BYTES = 2 ** 30

/** Infinite, or more than the host has, if there is no limit. */
export function containerMemoryBytes(): number {
  return process.constrainedMemory() || Number.POSITIVE_INFINITY
}

/** What programs could still get now, within the limit of the container. */
export function availableMemoryBytes(): number {
  return process.availableMemory()
}

/** Of the host, or of the container if that has less. */
export function hostMemoryBytes(): number {
  return Math.min(totalmem(), containerMemoryBytes())
}

/** There our processes give up speed for memory, which nginx needs more: during a reload it has two sets of workers. */
export function isSmallHost(bytes = hostMemoryBytes()): boolean {
  return bytes <= SMALL_HOST_BYTES
}
