/** Gives the agent what this nginx has counted, and receives the debts of the whole fleet. Overview: agent/src/sites/limits/counts.ts. */

import type { Collected, CollectRequest, Count } from '../../../agent/src/types/njs-types.ts'
import { answerAgent } from '../rules/memory.ts'
import { RESERVE_BYTES } from './bucket.ts'

type Zone = NgxSharedDict<number>

/** Items that one call takes from a zone. It blocks its worker for a few milliseconds. */
const BATCH_MAX = 2000
/** As long as the agent's pause between two collections. Each poll wakes an idle worker. */
const POLL_MS = 20
/** A working agent collects a cost within this time. */
const COLLECT_MS = 50
/** Two Unix times in the zone of hits. Ids of hits do not start with `#`. */
const COLLECTED_AT = '#collected'
const SHARED_UNTIL = '#shared'

/** `POST /counts/collect` */
function collect(r: NginxHTTPRequest): void {
  const request = JSON.parse(r.requestText as string) as CollectRequest
  const usage = ngx.shared.raft_limit_usage as Zone
  const hits = ngx.shared.raft_hits as Zone
  const collectedAt = hits.get(COLLECTED_AT)
  let since = collectedAt ?? Date.now()
  let pollsLeft = collectedAt === undefined ? 0 : request.waitMs / POLL_MS
  const poll = (): void => {
    const now = Date.now()
    if (pollsLeft-- > 0 && usage.keys(1).length === 0) {
      since = now
      setTimeout(poll, POLL_MS)
      return
    }
    const costs = drain(usage)
    const hasMore = costs.length === BATCH_MAX
    const isNew = collectedAt === undefined
    const response: Collected = {
      costs,
      hits: drain(hits),
      periodMs: Math.max(0, now - since),
      at: now,
      hasMore,
      isNew,
      freeBytes: (ngx.shared.raft_limits as Zone).freeSpace(),
    }
    hits.set(COLLECTED_AT, hasMore ? since : now)
    hits.set(SHARED_UNTIL, now + request.sharedForMs)
    if (answerAgent(r, response)) return
    putBack(usage, costs)
    putBack(hits, response.hits)
  }
  poll()
}

/** `pop` is atomic: what a worker adds meanwhile is in this batch or in the next. */
function drain(zone: Zone): Count[] {
  return zone
    .keys(BATCH_MAX)
    .filter(key => key[0] !== '#')
    .map(key => [key, zone.pop(key) ?? 0])
}

function putBack(zone: Zone, counts: readonly Count[]): void {
  counts.forEach(count => {
    zone.incr(count[0], count[1], 0)
  })
}

/** `POST /counts/raise`: each bucket is empty no earlier than the given Unix time. Repeating it changes nothing. */
function raise(r: NginxHTTPRequest): void {
  const buckets = ngx.shared.raft_limits as Zone
  const usage = ngx.shared.raft_limit_usage as Zone
  const now = Date.now()
  const collectedAt = (ngx.shared.raft_hits as Zone).get(COLLECTED_AT) ?? now
  // Costs that have waited longer may have leaked out meanwhile.
  const leaked = Math.max(0, now - collectedAt - COLLECT_MS)
  const times = JSON.parse(r.requestText as string) as Count[]
  for (let at = 0; at < times.length; at++) {
    const time = times[at] as Count
    const key = time[0]
    // The agent does not know yet what is still to be collected.
    const target = time[1] + Math.max(0, (usage.get(key) ?? 0) - leaked)
    if (target <= now) continue
    // Half of the reserve is for this gateway's own visitors. One who comes here later gets the debt then.
    if (buckets.freeSpace() <= RESERVE_BYTES / 2 && !buckets.has(key)) continue
    if (buckets.add(key, target, target - now + 1)) continue
    const emptyAt = buckets.get(key) ?? target
    // `incr` keeps what another worker adds meanwhile. An empty bucket may be started again at any moment.
    if (emptyAt <= now) buckets.set(key, target, target - now + 1)
    else if (emptyAt < target) buckets.incr(key, target - emptyAt, emptyAt, target - now + 1)
  }
  answerAgent(r, {})
}

export default { collect, raise }
