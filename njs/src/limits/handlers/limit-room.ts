/**
 * Who gets a new bucket when only the reserve of the memory is left. No bucket is ever dropped for another, so the others are
 * refused. Each limit has a ration, so that a flood against it leaves room for the visitors of other limits. Within it, each
 * network has one, so that a flood from one place leaves room for the other visitors of the same limit.
 *
 * A ration is a bucket too. Its period is the time for which one request keeps a visitor's place.
 */
import type { LimitCheck } from '../../../../agent/src/types/njs-types.ts'
import { type Buckets, charge, type Rate } from '../bucket.ts'

const BUCKET_BYTES = 256
/** Of the free places, one limit gets this part in a period. */
const LIMIT_SHARE = 8
const NETWORK_RATION = 64
/** Stays free for workers that add a bucket at the same time, and for the rations themselves. */
const FLOOR_BYTES = 524_288
const SWEEP_MS = 5_000
const SWEPT = '#the time of the next sweep'

/** @returns the debt of the new bucket; infinite if the visitor gets none */
export default function (
  r: NginxHTTPRequest,
  buckets: Buckets,
  check: LimitCheck,
  now: number,
): number {
  const zone = ngx.shared?.raft_limits as NgxSharedDict<number> | undefined
  if (zone !== undefined && (zone.get(SWEPT) ?? 0) < now) sweep(zone, now)
  const places = (buckets.freeSpace(check.key) - FLOOR_BYTES) / BUCKET_BYTES
  if (places < LIMIT_SHARE) return Infinity
  const period = Math.max(check.limit[0], 1)
  const ofLimit = [(period * LIMIT_SHARE) / places, period] as const
  const ofNetwork = [period / NETWORK_RATION, period] as const
  const prefix = `${check.limit[2]}#`
  // A network that is refused takes nothing from the limit's ration, and no place if that is used up.
  const hasRoom =
    (buckets.get(prefix) ?? now) + ofLimit[0] - now <= period &&
    chargeInReserve(buckets, `${prefix}/${networkOf(r)}`, ofNetwork, now) <= period &&
    chargeInReserve(buckets, prefix, ofLimit, now) <= period
  return hasRoom ? chargeInReserve(buckets, check.key, check.limit, now) : Infinity
}

function chargeInReserve(buckets: Buckets, key: string, rate: Rate, now: number): number {
  return buckets.add(key, now + rate[0], rate[0] + 1) ? rate[0] : charge(buckets, key, rate, now)
}

/** An IPv4 /24, or an IPv6 /48. */
function networkOf(r: NginxHTTPRequest): string {
  const hex = (r.rawVariables.binary_remote_addr as Buffer).toString('hex')
  if (hex.startsWith('00000000000000000000ffff')) return hex.slice(24, 30)
  return hex.slice(0, hex.length === 8 ? 6 : 12)
}

/** nginx frees the items that have expired only when it adds one. */
function sweep(zone: NgxSharedDict<number>, now: number): void {
  zone.delete(SWEPT)
  zone.set(SWEPT, now + SWEEP_MS)
  if (njs.version_number >= 0x805) return
  // These versions ignore the timeouts of items.
  zone.keys(zone.capacity / BUCKET_BYTES).forEach(key => {
    if ((zone.get(key) ?? now) < now) zone.delete(key)
  })
}
