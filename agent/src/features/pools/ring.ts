/**
 * The ring of nginx's `hash KEY consistent`, so that the script
 * (njs/src/pools/handlers/pool-ring.ts) chooses the same backend as an upstream block. It follows
 * ngx_http_upstream_init_chash.
 */
import { crc32 } from 'node:zlib'
import { upstreamAddress } from '../../compiler/output/upstreams.ts'
import type { ServerGroup } from '../../model/njs-types.ts'

/** Maximum total weight of a pool's backends. The ring then has 410 kB, and fits into a row. */
export const RING_WEIGHT_MAX = 256
const POINTS_PER_WEIGHT = 160

/**
 * A pool that outgrew the ring would change its hash, and move most clients. So it needs room for
 * eight more of its heaviest backend.
 */
export function hasRoomOnRing(servers: readonly { readonly weight: number }[]): boolean {
  const weights = servers.map(({ weight }) => weight)
  return (
    weights.reduce((sum, weight) => sum + weight, 8 * Math.max(0, ...weights)) <= RING_WEIGHT_MAX
  )
}

/**
 * Returns the sorted points of the ring. Each is eight hexadecimal digits, followed by two for the
 * position of its backend.
 */
export function ringOf({ servers, weights }: ServerGroup): string {
  const points = servers.flatMap((server, at) =>
    pointsOf(server, weights[at] ?? 0).map(point => point * 0x100 + at),
  )
  const digits = Array.from(Float64Array.from(points).sort(), point => point.toString(16))
  return digits.map(point => point.padStart(10, '0')).join('')
}

function pointsOf(server: string, weight: number): number[] {
  const address = upstreamAddress(server)
  const hostAndPort = address.startsWith('unix:')
    ? `${address.slice('unix:'.length)}\0`
    : address.replace(/:(?=\d+$)/, '\0')
  const start = crc32(hostAndPort)
  const previous = Buffer.alloc(4)
  return Array.from({ length: weight * POINTS_PER_WEIGHT }, () => {
    const point = crc32(previous, start)
    previous.writeUInt32LE(point)
    return point
  })
}
