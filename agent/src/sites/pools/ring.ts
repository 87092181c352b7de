/**
 * Computes the ring of nginx's `hash KEY consistent`, so that the njs script
 * (njs/src/pools/handlers/pool-ring.ts) chooses the same backend as an upstream block would. Each
 * backend has many points on a ring of 32-bit numbers, and a request goes to the backend whose
 * point follows the hash of its key. The points are those of ngx_http_upstream_init_chash. rows.ts
 * stores the ring in nginx's shared memory.
 */
import { crc32 } from 'node:zlib'
import type { BackendGroup } from '../../types/njs-types.ts'
import { upstreamAddress } from '../compiler/output/upstreams.ts'

/**
 * The maximum total weight of a pool with a ring. At this weight the ring has 410 kB, which still
 * fits into one entry of nginx's shared memory.
 */
export const RING_WEIGHT_MAX = 256
const POINTS_PER_WEIGHT = 160

/**
 * Whether a pool is small enough to start using the ring. If the pool later grew beyond
 * `RING_WEIGHT_MAX`, it would switch to another hash function, and most clients would move to other
 * backends. So the pool must have room for one more backend of its highest weight.
 */
export function hasRoomOnRing(backends: readonly { readonly weight: number }[]): boolean {
  const weights = backends.map(({ weight }) => weight)
  const reserve = Math.max(0, ...weights)
  return weights.reduce((sum, weight) => sum + weight, reserve) <= RING_WEIGHT_MAX
}

/**
 * Returns the sorted points of the ring as one string. Each point has eight hexadecimal digits,
 * followed by two digits for the position of its backend in `servers`.
 */
export function encodeRing({ servers, weights }: BackendGroup): string {
  // The backend's position is appended to each point as the lowest byte. So point and position stay
  // together in a numeric sort.
  const points = servers.flatMap((backend, position) =>
    pointsOf(backend, weights[position] ?? 0).map(point => point * 0x100 + position),
  )
  const digits = Array.from(Float64Array.from(points).sort(), point => point.toString(16))
  return digits.map(point => point.padStart(10, '0')).join('')
}

/** Returns a backend's points. Each is the CRC-32 of host, NUL, port and the previous point. */
function pointsOf(backend: string, weight: number): number[] {
  const address = upstreamAddress(backend)
  const hostAndPort = address.startsWith('unix:')
    ? `${address.slice('unix:'.length)}\0`
    : address.replace(/:(?=\d+$)/, '\0')
  const addressCrc = crc32(hostAndPort)
  const previous = Buffer.alloc(4)
  return Array.from({ length: weight * POINTS_PER_WEIGHT }, () => {
    const point = crc32(previous, addressCrc)
    previous.writeUInt32LE(point)
    return point
  })
}
