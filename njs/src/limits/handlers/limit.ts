/**
 * The step for rate limits. It decides the common case itself: the request has one limit, and passes it. Everything else is
 * in further handlers, because the classic engine pays for each function and object that a request loads.
 */

import type { CompiledLimit, LimitIndex } from '../../../../agent/src/types/njs-types.ts'
import type { Rows } from '../../rules/rows.ts'
import { type Buckets, charge, recordUsage } from '../bucket.ts'
import chargeOnlyLimit from '../only-limit.ts'
import search from './limit-search.ts'
import decide from './limit-verdict.ts'
import bucketsOf from './limit-visitor.ts'

export default function (r: NginxHTTPRequest, head: string, rows: Rows): number {
  if (head === '!' && chargeOnlyLimit(r) === '') return 0
  const text = head === '!' ? (rows('limit#') as string) : head
  const index = JSON.parse(text) as LimitIndex
  const limits = index[1].length === 0 ? index[0] : search(r, index, rows)
  const limit = limits[0]
  if (limit === undefined) return 0
  const zones = ngx.shared
  const buckets = zones?.raft_limits as unknown as Buckets | undefined
  const hasHeaders = limit[5]
  if (limits[1] === undefined && !hasHeaders && buckets !== undefined) {
    const key = onlyKey(r, limit)
    if (key !== '' && charge(buckets, key, limit, Date.now()) <= limit[1]) {
      recordUsage(zones.raft_limit_usage as NgxSharedDict<number>, key, limit)
      return 0
    }
  }
  return decide(r, limits)
}

/** Empty if the request has several buckets in this limit. */
function onlyKey(r: NginxHTTPRequest, limit: CompiledLimit): string {
  const address = r.remoteAddress
  if (limit[3] === 'ip' && address.indexOf(':') < 0) return limit[2] + address
  const keys = bucketsOf(r, limit)
  return keys[1] === undefined ? (keys[0] as string) : ''
}
