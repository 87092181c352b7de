/** The step for rate limits. As with `limit_req`, a request must pass all its limits, and a refused one counts for none. */

import { type Buckets, type Charge, charge, debtWith, refund } from '../bucket.ts'
import { countHit } from '../hits.ts'
import { bucketOf, type CompiledLimit, candidates, matches } from '../limit-match.ts'

interface Trial extends Charge {
  readonly limit: CompiledLimit
  debtMs: number
}

export default function (r: NginxHTTPRequest, head: string): number {
  const limits = candidates(r, head)
  const trials: Trial[] = []
  for (let at = 0; at < limits.length; at++) {
    const limit = limits[at] as CompiledLimit
    if (!matches(r, limit[0])) continue
    const key = bucketOf(r, limit[1], limit[2])
    trials[trials.length] = {
      key,
      costMs: limit[3],
      capacityMs: limit[3] * (limit[4] + 1),
      limit,
      debtMs: 0,
    }
  }
  return trials.length === 0 ? 0 : decide(r, trials)
}

function decide(r: NginxHTTPRequest, trials: readonly Trial[]): number {
  const buckets = ngx.shared.raft_limits as unknown as Buckets
  const now = Date.now()
  let refusal: Trial | null = null
  // Look first, so that refused requests do not hold places in other buckets even for a moment.
  for (let at = 1; at < trials.length; at++) {
    const trial = trials[at] as Trial
    trial.debtMs = debtWith(buckets, trial, now)
    if (trial.debtMs > trial.capacityMs) refusal = exceeded(r, trial, refusal)
  }
  const charged: Trial[] = []
  for (let at = 0; at < trials.length; at++) {
    const trial = trials[at] as Trial
    if (trial.debtMs > trial.capacityMs) continue
    trial.debtMs = (refusal === null ? charge : debtWith)(buckets, trial, now)
    if (trial.debtMs > trial.capacityMs) refusal = exceeded(r, trial, refusal)
    else if (refusal === null) charged[charged.length] = trial
  }
  if (refusal === null) return admit(r, charged)
  for (let at = 0; at < charged.length; at++) refund(buckets, charged[at] as Trial, now)
  return refuse(r, refusal, now)
}

/** Counts the hit. @returns the refusal with the longest wait so far */
function exceeded(r: NginxHTTPRequest, trial: Trial, refusal: Trial | null): Trial | null {
  if (r.variables.raft_allowed === '1') return refusal
  countHit('limit', trial.limit[5])
  const isDryRun = trial.limit[8]
  const isLonger =
    refusal === null || trial.debtMs - trial.capacityMs > refusal.debtMs - refusal.capacityMs
  return isLonger && !isDryRun ? trial : refusal
}

/** Records the costs for the other gateways. */
function admit(r: NginxHTTPRequest, passed: readonly Trial[]): number {
  const usage = ngx.shared.raft_limit_usage as NgxSharedDict<number>
  let fewest = Infinity
  for (let at = 0; at < passed.length; at++) {
    const trial = passed[at] as Trial
    // The zone fills up while the agent is away, and nginx would log each write that fails.
    if (usage.freeSpace() > 0) usage.incr(trial.key, trial.costMs, 0)
    const isAnnounced = trial.limit[9] && !trial.limit[8]
    if (!isAnnounced) continue
    const remaining = Math.floor((trial.capacityMs - trial.debtMs) / trial.costMs)
    if (remaining < fewest) announce(r, trial.limit, remaining, Math.ceil(trial.debtMs / 1000))
    fewest = Math.min(fewest, remaining)
  }
  return 0
}

function refuse(r: NginxHTTPRequest, trial: Trial, now: number): number {
  const seconds = Math.ceil((trial.debtMs - trial.capacityMs) / 1000)
  announce(r, trial.limit, 0, seconds)
  r.headersOut['Retry-After'] = `${seconds}`
  // ../../rules-counts.ts writes this time.
  const sharedUntil = (ngx.shared.raft_hits as NgxSharedDict<number>).get('#shared') ?? 0
  r.headersOut['X-Raft-Limit-Scope'] = sharedUntil > now ? 'cluster' : 'partial'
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
  headers['RateLimit-Policy'] = `"${limit[5]}";q=${limit[6]};w=${limit[7]}`
  headers.RateLimit = `"${limit[5]}";r=${remaining};t=${seconds}`
  headers['RateLimit-Limit'] = `${limit[6]}`
  headers['RateLimit-Remaining'] = `${remaining}`
  headers['RateLimit-Reset'] = `${seconds}`
}
