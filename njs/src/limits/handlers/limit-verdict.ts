/** As with `limit_req`, a request must pass all its limits, and a refused one counts for none. */

import type { LimitCheck as Check, CompiledLimit } from '../../../../agent/src/types/njs-types.ts'
import isChallenge from '../../rules/handlers/is-challenge.ts'
import { blame, countHit } from '../../rules/memory.ts'
import { type Buckets, charge, type Rate, recordUsage } from '../bucket.ts'
import fileBuckets from './file-buckets.ts'
import chargeReserve from './limit-room.ts'
import bucketsOf from './limit-visitor.ts'

/** Of a visitor who gets no bucket. */
const RETRY_MS = 10_000

/** @returns 429 or 0 */
export default function (r: NginxHTTPRequest, limits: readonly CompiledLimit[]): number {
  const checks = checksOf(r, limits)
  const now = Date.now()
  const buckets = (ngx.shared?.raft_limits as unknown as Buckets | undefined) ?? fileBuckets(r, now)
  let refusal: Check | null = null
  // Look first, so that refused requests do not hold places in other buckets even for a moment.
  for (let at = 1; at < checks.length; at++) {
    const check = checks[at] as Check
    check.debtMs = debtWith(buckets, check.key, check.limit, now)
    if (check.debtMs > check.limit[1]) refusal = exceeded(r, check, refusal)
  }
  const charged: Check[] = []
  for (let at = 0; at < checks.length; at++) {
    const check = checks[at] as Check
    if (check.debtMs > check.limit[1]) continue
    check.debtMs =
      refusal === null
        ? chargeWithRoom(r, buckets, check, now)
        : debtWith(buckets, check.key, check.limit, now)
    if (check.debtMs > check.limit[1]) refusal = exceeded(r, check, refusal)
    else if (refusal === null) charged[charged.length] = check
  }
  if (refusal === null) return admit(r, charged)
  charged.forEach(check => {
    refund(buckets, check.key, check.limit, now)
  })
  return refuse(r, refusal, now)
}

function checksOf(r: NginxHTTPRequest, limits: readonly CompiledLimit[]): Check[] {
  const checks: Check[] = []
  for (let at = 0; at < limits.length; at++) {
    const limit = limits[at] as CompiledLimit
    const keys = bucketsOf(r, limit)
    for (let next = 0; next < keys.length; next++) {
      checks[checks.length] = { limit, key: keys[next] as string, debtMs: 0 }
    }
  }
  return checks
}

function chargeWithRoom(r: NginxHTTPRequest, buckets: Buckets, check: Check, now: number): number {
  const limit = check.limit
  if (check.key === '') return limit[1] + RETRY_MS
  const debt = charge(buckets, check.key, limit, now)
  if (debt !== Infinity) return debt
  const inReserve = chargeReserve(r, buckets, check, now)
  if (inReserve !== Infinity) return inReserve
  const isCountOnly = limit[6]
  if (!isCountOnly) countHit('crowded', limit[7])
  return limit[1] + RETRY_MS
}

/** The debt that this request would leave; less than its cost if the bucket is empty. Changes nothing. */
function debtWith(buckets: Buckets, key: string, rate: Rate, now: number): number {
  return (buckets.get(key) ?? now) + rate[0] - now
}

/** Takes a charge back, because another limit has refused the request. */
function refund(buckets: Buckets, key: string, rate: Rate, now: number): void {
  const debt = (buckets.get(key) ?? now) - now
  buckets.incr(key, -rate[0], now, Math.max(0, debt - rate[0]) + 1)
}

/** Counts the hit. @returns the refusal with the longest wait so far */
function exceeded(r: NginxHTTPRequest, check: Check, refusal: Check | null): Check | null {
  if (r.variables.raft_allowed === '1' || (r.uri[1] === '.' && isChallenge(r))) return refusal
  countHit('limit', check.limit[7])
  const isCountOnly = check.limit[6]
  const isLonger =
    refusal === null || check.debtMs - check.limit[1] > refusal.debtMs - refusal.limit[1]
  return isLonger && !isCountOnly ? check : refusal
}

function admit(r: NginxHTTPRequest, passed: readonly Check[]): number {
  const usage = ngx.shared?.raft_limit_usage as NgxSharedDict<number> | undefined
  let fewest = Infinity
  for (let at = 0; at < passed.length; at++) {
    const check = passed[at] as Check
    if (usage !== undefined) recordUsage(usage, check.key, check.limit)
    const isAnnounced = check.limit[5] && !check.limit[6]
    if (!isAnnounced) continue
    const remaining = Math.floor((check.limit[1] - check.debtMs) / check.limit[0])
    if (remaining < fewest) announce(r, check.limit, remaining, Math.ceil(check.debtMs / 1000))
    fewest = Math.min(fewest, remaining)
  }
  return 0
}

function refuse(r: NginxHTTPRequest, check: Check, now: number): number {
  const seconds = Math.ceil((check.debtMs - check.limit[1]) / 1000)
  announce(r, check.limit, 0, seconds)
  r.headersOut['Retry-After'] = `${seconds}`
  // ../rules-counts.ts writes this time.
  const sharedUntil = (ngx.shared?.raft_hits as NgxSharedDict<number>)?.get('#shared') ?? 0
  r.headersOut['X-Raft-Limit-Scope'] = sharedUntil > now ? 'cluster' : 'partial'
  blame(check.limit[7])
  return 429
}

/** The fields of draft-ietf-httpapi-ratelimit-headers, and the three of its early versions, which many clients read. */
function announce(
  r: NginxHTTPRequest,
  limit: CompiledLimit,
  remaining: number,
  seconds: number,
): void {
  const headers = r.headersOut
  headers['RateLimit-Policy'] = `"${limit[7]}";q=${limit[8]};w=${limit[9]}`
  headers.RateLimit = `"${limit[7]}";r=${remaining};t=${seconds}`
  headers['RateLimit-Limit'] = `${limit[8]}`
  headers['RateLimit-Remaining'] = `${remaining}`
  headers['RateLimit-Reset'] = `${seconds}`
}
