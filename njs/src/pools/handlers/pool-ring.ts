import type { BackendGroup } from '../../../../agent/src/types/njs-types.ts'

const POINT_DIGITS = 8
const ENTRY_DIGITS = 10
/** So many points in a row may belong to backends that cannot take the request. */
const SKIPPED_MAX = 1000
/** CRC-32 of each half of a byte. */
const CRC_TABLE = [
  0x00000000, 0x1db71064, 0x3b6e20c8, 0x26d930ac, 0x76dc4190, 0x6b6b51f4, 0x4db26158, 0x5005713c,
  0xedb88320, 0xf00f9344, 0xd6d6a3e8, 0xcb61b38c, 0x9b64c2b0, 0x86d3d2d4, 0xa00ae278, 0xbdbdf21c,
]

/**
 * Chooses as nginx's `hash KEY consistent` does: the backend of the first point at or after the key's checksum.
 * @param ring of the backends in `pool`: see agent/src/sites/pools/ring.ts
 * @param group those that may take the request. One that starts slowly has a part of its weight, and so of its points
 * @returns empty if it finds none
 */
export default function (
  key: Buffer,
  ring: string,
  pool: BackendGroup,
  group: BackendGroup,
): string {
  const points = ring.length / ENTRY_DIGITS
  const first = firstPointFrom(ring, crc32(key))
  for (let skipped = 0; skipped < Math.min(points, SKIPPED_MAX); skipped++) {
    const at = (first + skipped) % points
    const owner = numberIn(ring, at * ENTRY_DIGITS + POINT_DIGITS, ENTRY_DIGITS - POINT_DIGITS)
    const server = pool.servers[owner] as string
    const weight = group.weights[group.servers.indexOf(server)] || 0
    const percent = (100 * weight) / (pool.weights[owner] as number)
    if (pointAt(ring, at) % 100 < percent) return server
  }
  return ''
}

function firstPointFrom(ring: string, checksum: number): number {
  let low = 0
  let high = ring.length / ENTRY_DIGITS
  while (low < high) {
    const middle = (low + high) >>> 1
    if (pointAt(ring, middle) < checksum) low = middle + 1
    else high = middle
  }
  return low
}

function pointAt(ring: string, at: number): number {
  return numberIn(ring, at * ENTRY_DIGITS, POINT_DIGITS)
}

function numberIn(ring: string, start: number, digits: number): number {
  return Number.parseInt(ring.slice(start, start + digits), 16)
}

function crc32(bytes: Buffer): number {
  let crc = -1
  for (let at = 0; at < bytes.length; at++) {
    crc ^= bytes[at] as number
    crc = (crc >>> 4) ^ (CRC_TABLE[crc & 15] as number)
    crc = (crc >>> 4) ^ (CRC_TABLE[crc & 15] as number)
  }
  return ~crc >>> 0
}
