const RESERVE_BYTES = 64 * 1024 * 1024
const RESERVE_PART = 0.05

/** Disk space that snapshots and nginx's temporary files leave free for the Raft log: 64 MiB, or 5 % of a small disk. */
export function reservedBytes(diskBytes: number): number {
  return Math.min(RESERVE_BYTES, diskBytes * RESERVE_PART)
}
