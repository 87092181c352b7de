/**
 * Lets the members exchange two kinds of counts: the usage of rate limits, and the hits of rules.
 * The exchange makes a rate limit apply to the whole fleet. It does not use the Raft log, so it
 * needs no leader and no disk.
 *
 * A *bucket* is one visitor's counter for one limit. Each request adds a *cost* in ms, and the
 * bucket's *debt* is the time until it has drained (fleet-buckets.ts). A request takes this path:
 *
 * 1. nginx lets the request pass, and notes its cost (njs/src/limits/bucket.ts).
 * 2. Its agent collects the costs, and sends them to all other members (report.ts).
 * 3. Each agent adds the costs to its `FleetBuckets`, and sends the bucket's new debt to its own
 *    nginx.
 *
 * nginx never waits for the agent. So several gateways may use up the same allowance before they
 * learn of each other. The excess requests stay in the bucket, so the visitor must wait longer
 * until another request is allowed.
 *
 * A *report* in this file is a list of costs, debts or hits for another member. To *raise* a bucket
 * is to increase its debt to a given value. A report travels as a *notice*: a message on Raft's
 * connections that is neither acknowledged nor repeated. If a member may have missed reports, it is
 * sent the greatest debts. A member is *silent* if no reports arrive from it, for example because
 * its release has no rate limits. While there are no rules, nothing is sent. Edges have their own
 * exchange: see `tree-counts.ts` and `hit-counts.ts`.
 *
 * A visitor who stays within a limit must never be refused because counts arrive late or in
 * batches.
 */

import { randomInt } from 'node:crypto'
import type { Clock } from '../../lib/os/clock.ts'
import type { Allowance } from '../../lib/pure/allowance.ts'
import { decodeOrNull } from '../../lib/pure/bytes.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { CacheClient } from '../../platform/nginx-memory.ts'
import type { NodeId } from '../../raft/types.ts'
import type { Collected, CollectRequest, Count } from '../../types/njs-types.ts'
import { FleetBuckets, timeAllowance } from './fleet-buckets.ts'
import { type FindRule, HitCounts } from './hit-counts.ts'
import { decodeReport, encodeReport, PeerReports, type Report, SILENCE_MS } from './report.ts'
import { TreeCounts, type TreeCountsOptions } from './tree-counts.ts'

export interface CountExchangeOptions extends Pick<TreeCountsOptions, 'tree' | 'followers'> {
  /**
   * The client for the counters in this host's nginx, or null if the host has no nginx with rules.
   * The agent still adds up the hits of the other members.
   */
  readonly nginx: Counters | null
  readonly findRule: FindRule
  /**
   * Is called after each collection from nginx, with the number of requests that nginx has counted
   * since the previous one.
   */
  readonly onRequests?: (requests: number) => void
  /** Returns the other members. */
  readonly peers: () => readonly NodeId[]
  /** Whether a member has an nginx. A member without one is never reported as silent. */
  readonly isGateway?: (member: NodeId) => boolean
  readonly notify: (to: NodeId, notice: Uint8Array) => void
  readonly clock: Clock
  readonly logger: Logger
}

export type Counters = Pick<NginxCounters, 'collect' | 'raise' | 'close'>

/**
 * The interval of the *heartbeat*, which here is a report with the changed hits. It is sent even if
 * it is empty, to show the other members that this agent is counting.
 */
const HEARTBEAT_MS = 500
/**
 * The pause between two collections from nginx is the greater of the minimum and 5 ms for each
 * member. So an agent receives at most 200 reports a second.
 */
const PAUSE_MS_MIN = 20
const PAUSE_MS_PER_MEMBER = 5
/** The pause between two requests that send debts to nginx. */
const RAISE_PAUSE_MS = 10
const RETRY_MS = 100
const SWEEP_MS = 5_000
/** The maximum number of counts in one request to nginx, and in one heartbeat. */
const BATCH_MAX = 2_000
/**
 * The maximum number of costs that all agents together send each second. Each agent has to process
 * all these costs, and must still have time for Raft during a flood of visitors.
 */
const FLEET_COSTS_PER_SECOND = 40_000
/**
 * The maximum number of debts that are sent to a member that may have missed reports. These debts
 * take at most 500 kB, and delay Raft's messages on the same connection.
 */
const CATCH_UP_MAX = 10_000
/**
 * The edges report debts of visitors whom this nginx may never see. Once nginx's zone has less free
 * memory than this, nginx gets such a debt only if a member has counted that visitor too, in
 * `buckets`. This keeps the last two thirds of the zone free of such debts.
 */
const RESERVED_ZONE_BYTES = 32 * 1024 * 1024

export class CountExchange {
  readonly hits: HitCounts
  readonly buckets = new FleetBuckets()
  /** Tracks the free memory of nginx's zone, and the limits that have no room for new visitors. */
  readonly crowding: Crowding
  /** The exchange of counts with edges. */
  readonly edges: TreeCounts
  readonly #options: CountExchangeOptions
  /** Tracks when each member last sent a report, and the offset of that member's clock. */
  readonly #reports = new PeerReports()
  /**
   * A random id that is chosen whenever the counting starts. Other members recognize a restart by
   * it.
   */
  #runId = 0
  /** Null while this agent does not count. */
  #running: AbortController | null = null
  #startedAt = 0
  /** A token bucket that limits the number of costs that this agent sends. */
  readonly #budget: Allowance
  #hasLimits = false
  #mayHaveRemovedRules = false
  #isRaising = false
  /** Ends the pause in which the collect loop waits while there are no limits. */
  #wakeCollectLoop: () => void = () => {}
  #peers: readonly NodeId[] = []
  #silentMembers: readonly NodeId[] = []

  constructor(options: CountExchangeOptions) {
    this.#options = options
    this.#budget = timeAllowance(HEARTBEAT_MS, options.clock)
    this.hits = new HitCounts(options.findRule)
    this.crowding = new Crowding(options)
    this.edges = new TreeCounts({
      ...options,
      own: this.buckets,
      clocks: this.#reports,
      run: () => (this.#running === null ? 0 : this.#runId),
      onDebtsPublished: () => void this.#raiseInNginx(),
    })
  }

  /** The members whose requests this gateway's limits do not count at the moment. */
  get silentMembers(): readonly NodeId[] {
    return this.#silentMembers
  }

  /** Starts or stops the counting. Call it after each change of the rules. */
  onRulesChanged({ hasRules, hasLimits }: Record<'hasRules' | 'hasLimits', boolean>): void {
    this.#hasLimits = hasLimits
    this.#mayHaveRemovedRules = true
    if (hasLimits) this.#wakeCollectLoop()
    if (!hasRules) this.stop()
    else if (this.#running === null) this.#start()
  }

  stop(): void {
    this.#running?.abort()
    this.#running = null
    this.#wakeCollectLoop()
    this.#silentMembers = []
    this.#options.nginx?.close()
    this.hits.forgetRemovedRules()
  }

  /**
   * Handles a notice from another member. A notice that is not a report belongs to the exchange
   * with edges, and is passed to `edges`.
   */
  onNotice(from: NodeId, notice: Uint8Array): void {
    const report = this.#running === null ? null : decodeOrNull(decodeReport, notice)
    if (report === null) {
      this.edges.neighbours.onMemberNotice(from, notice)
      return
    }

    const now = this.#options.clock.now()
    const { sentAt, isBack } = this.#reports.record(from, report, now)

    // The sender is new, has restarted or was silent, so it may have missed reports.
    if (isBack) {
      this.#send([from], 'limitDebts', this.buckets.greatestDebts(CATCH_UP_MAX, now))
      this.hits.markAllUnsent()
      this.edges.neighbours.onMemberBack(from)
    }

    const { kind, counts, periodMs } = report
    if (kind === 'ruleHits') this.hits.setPeerTotals(from, counts)
    else if (kind === 'limitDebts') this.buckets.raise(counts, sentAt)
    else {
      this.buckets.add({ costs: counts, since: sentAt - periodMs, isLocal: false }, now)
      this.edges.add(counts, sentAt - periodMs, from)
    }
    void this.#raiseInNginx()
  }

  #start(): void {
    const { clock, nginx } = this.#options
    this.#running = new AbortController()
    const { signal } = this.#running
    this.#runId = randomInt(1, 2 ** 32)
    this.#startedAt = clock.now()
    const timers = [
      clock.every(HEARTBEAT_MS, () => this.#heartbeat()),
      clock.every(SWEEP_MS, () => {
        for (const counters of [this.buckets, this.edges]) counters.sweep(clock.now())
      }),
    ]
    for (const cancel of timers) signal.addEventListener('abort', cancel)
    this.#heartbeat()
    if (nginx !== null) void this.#collect(nginx, signal)
  }

  /** Sends the changed hits to the other members, and logs which members have fallen silent. */
  #heartbeat(): void {
    const { clock, peers, tree, logger } = this.#options
    if (this.#mayHaveRemovedRules) this.hits.forgetRemovedRules()
    this.#mayHaveRemovedRules = false
    this.#peers = tree.isEdge ? [] : peers()
    this.edges.tick()
    this.#wakeCollectLoop()
    this.#send(this.#peers, 'ruleHits', this.hits.takeUnsent(BATCH_MAX))

    const now = clock.now()
    const expectsReports = this.#hasLimits && now - this.#startedAt > SILENCE_MS
    const silent = expectsReports ? this.#findSilent(now) : []
    if (silent.join() === this.#silentMembers.join()) return
    this.#silentMembers = silent
    if (silent.length > 0)
      logger.warn(
        { silent },
        `rate limits do not count the requests of ${silent.join(', ')}: no counts arrive from there, so visitors may exceed the limits`,
      )
    else if (expectsReports) logger.info({}, 'rate limits count over all gateways again')
  }

  #findSilent(now: number): readonly NodeId[] {
    const { tree, peers, isGateway = () => true } = this.#options
    // `isRooted` is true if this edge's chain of parents reaches a member. Otherwise the edge gets
    // no counts from the core, and reports all members as silent.
    if (tree.isEdge) return this.edges.neighbours.isRooted ? [] : peers()
    return this.#peers.filter(peer => this.#reports.isSilent(peer, now) && isGateway(peer))
  }

  /** Fetches the counts from this host's nginx in a loop, until the counting stops. */
  async #collect(nginx: Counters, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const waitMs = this.#hasLimits ? HEARTBEAT_MS : 0
      // While no member is silent, nginx may assume for the next `SILENCE_MS` that its counts cover
      // the fleet.
      const sharedForMs = this.#silentMembers.length === 0 ? SILENCE_MS : 0
      const collected = await nginx.collect(waitMs, sharedForMs)
      if (collected === null) await this.#pause(RETRY_MS)
      else {
        this.#onCollected(collected)
        await this.#pauseAfter(collected)
      }
    }
  }

  async #pauseAfter({ costs, hasMore }: Collected): Promise<void> {
    if (costs.length > 0 && !hasMore) {
      await this.#pause(Math.max(PAUSE_MS_MIN, PAUSE_MS_PER_MEMBER * (this.#peers.length + 1)))
    }

    // Without limits, nginx counts only hits, which are not urgent. So the loop sleeps until the
    // next heartbeat, or until a limit is added.
    if (this.#hasLimits) return
    await new Promise<void>(resolve => {
      this.#wakeCollectLoop = resolve
    })
  }

  /** Processes what this host's nginx has counted. */
  #onCollected({ costs, hits, periodMs, isNew, freeBytes }: Collected): void {
    const now = this.#options.clock.now()
    this.buckets.add({ costs, since: now - periodMs, isLocal: true }, now)
    this.edges.add(costs, now - periodMs, null)

    // If the budget does not allow sending all costs, the costs of the fullest buckets are sent.
    const perSecond = FLEET_COSTS_PER_SECOND / (this.#peers.length + 1)
    const count = this.#budget.takeUpTo(costs.length, 1000 / perSecond)
    const shared = this.buckets.costsOfFullestBuckets(costs, count)
    if (shared.length > 0) this.#send(this.#peers, 'limitCosts', shared, periodMs)

    this.hits.addOwn(hits)
    this.crowding.recordRefusals(hits, freeBytes)
    // nginx reports its number of requests in the list of hits, under the key `request `.
    this.#options.onRequests?.(hits.find(([key]) => key === 'request ')?.[1] ?? 0)

    // An nginx that has restarted (`isNew`) has empty buckets, so it gets all debts again.
    // `publishedDebts` has the debts from the exchange with edges.
    if (isNew)
      for (const counters of [this.buckets, this.edges.publishedDebts]) counters.markChanged()
    void this.#raiseInNginx()
  }

  /** Sends nginx the debts that have changed, one request at a time. */
  async #raiseInNginx(): Promise<void> {
    const { nginx, clock } = this.#options
    if (nginx === null || this.#isRaising) return
    this.#isRaising = true
    while (this.#running !== null) {
      const now = clock.now()
      const debts = this.buckets.takeChanged(BATCH_MAX, now)
      const treeDebts = this.edges.publishedDebts.takeChanged(BATCH_MAX, now, key =>
        this.#needsTreeDebt(key, now),
      )
      if (debts.length + treeDebts.length === 0) break
      const isDone = await nginx.raise([...debts, ...treeDebts], clock.wallMs())
      if (!isDone) {
        this.buckets.markChanged(debts.map(([key]) => key))
        this.edges.publishedDebts.markChanged(treeDebts.map(([key]) => key))
      }
      await this.#pause(isDone ? RAISE_PAUSE_MS : RETRY_MS)
    }
    this.#isRaising = false
  }

  /**
   * Whether nginx should get a debt that the edges have reported. This gateway must apply the
   * limit. In addition, nginx must have memory to spare, or the visitor must already have a debt in
   * `buckets`.
   */
  #needsTreeDebt(key: string, now: number): boolean {
    const hasRoom = (this.crowding.freeBytes ?? Infinity) > RESERVED_ZONE_BYTES
    return (
      Boolean(this.edges.limitOf(key)?.isHere) && (hasRoom || this.buckets.debtOf(key, now) > 0)
    )
  }

  #send(to: readonly NodeId[], kind: Report['kind'], counts: readonly Count[], periodMs = 0): void {
    const { clock, notify } = this.#options
    if (to.length === 0) return
    const notices = encodeReport({ kind, run: this.#runId, sentAt: clock.now(), periodMs, counts })
    for (const peer of to) for (const notice of notices) notify(peer, notice)
  }

  #pause(ms: number): Promise<void> {
    return new Promise(resolve => this.#options.clock.after(ms, resolve))
  }
}

/** The timeout is long, because the counts in a response that comes too late are lost. */
const TIMEOUT_MS = 10_000

/**
 * Calls njs/src/limits/rules-counts.ts in the nginx of this host. A `CacheClient` is an HTTP client
 * for nginx's fill socket.
 */
export class NginxCounters {
  /**
   * A request to collect may wait inside nginx. So it has its own connection, and does not block
   * the requests that raise buckets.
   */
  readonly #collecting: CacheClient
  readonly #raising: CacheClient

  constructor(socket: string) {
    this.#collecting = new CacheClient(socket, TIMEOUT_MS)
    this.#raising = new CacheClient(socket, TIMEOUT_MS)
  }

  /**
   * Fetches nginx's counts. Returns null if nginx is not running, or if its configuration has no
   * rules.
   * @param waitMs how long nginx may wait for a request that counts against a limit
   * @param sharedForMs for how long nginx may assume that the counts of all other gateways arrive
   */
  async collect(waitMs: number, sharedForMs: number): Promise<Collected | null> {
    const body = JSON.stringify({ waitMs, sharedForMs } satisfies CollectRequest)
    const response = await this.#collecting.post(body, '/counts/collect')
    if (response.kind !== 'answer' || response.status !== 200) return null
    const collected = parsedOrNull<Collected>(() => JSON.parse(response.body))
    if (collected === null) return null
    // If this agent was stalled, it reads the response late. The period is extended by that
    // delay, so that it still begins at the right time.
    const lateMs = Math.max(0, Date.now() - collected.at)
    return { ...collected, periodMs: collected.periodMs + lateMs }
  }

  /** Raises buckets in nginx to at least these debts, and returns whether that succeeded. */
  async raise(debts: readonly Count[], wallMs: number): Promise<boolean> {
    const times = debts.map(([key, debt]): Count => [key, Math.floor(wallMs + debt)])
    const response = await this.#raising.post(JSON.stringify(times), '/counts/raise')
    return response.kind === 'answer' && response.status === 200
  }

  close(): void {
    this.#collecting.close()
    this.#raising.close()
  }
}

// Reports when nginx's shared memory is too full to count new visitors for a rate limit. nginx then
// refuses those visitors (njs/src/limits/handlers/limit-room.ts), and the limit is called
// *crowded*. The exchange passes in what nginx has counted. This part logs a warning, and keeps the
// figures for the status and the metrics.

/**
 * nginx reports these refusals in the same list as the hits of rules, under the key
 * `crowded LIMIT_ID` (njs/src/limits/handlers/limit-verdict.ts).
 */
const CROWDED_PREFIX = 'crowded '
/** A limit is reported as crowded for this long after its last refusal. */
const SHOWN_MS = 60_000

export class Crowding {
  /** The number of requests refused since the agent started. */
  refused = 0
  /** The free memory in nginx's zone for rate limits, if nginx has reported it. */
  freeBytes: number | undefined
  readonly #clock: Pick<Clock, 'now'>
  readonly #logger: Logger
  /** The time of each limit's last refusal. */
  readonly #refusedAt = new Map<string, number>()

  constructor({ clock, logger }: { readonly clock: Pick<Clock, 'now'>; readonly logger: Logger }) {
    this.#clock = clock
    this.#logger = logger
  }

  /** The ids of the limits that have recently refused a visitor for lack of memory. */
  get limits(): string[] {
    const since = this.#clock.now() - SHOWN_MS
    for (const [id, refusedAt] of this.#refusedAt) if (refusedAt < since) this.#refusedAt.delete(id)
    return [...this.#refusedAt.keys()].sort()
  }

  /**
   * Processes the hits that were just collected from nginx, and records the entries that count
   * refusals for lack of memory. It also records the zone's free memory.
   */
  recordRefusals(hits: readonly Count[], freeBytes: number): void {
    this.freeBytes = freeBytes
    for (const [key, count] of hits.filter(([name]) => name.startsWith(CROWDED_PREFIX))) {
      const limit = key.slice(CROWDED_PREFIX.length)
      if (!this.limits.includes(limit)) {
        this.#logger.warn(
          { limit },
          `the rate limit ${limit} refuses new visitors: nginx's memory has no room to count more visitors`,
        )
      }
      this.refused += count
      this.#refusedAt.set(limit, this.#clock.now())
    }
  }
}
