/**
 * Shares what the gateways count: requests against rate limits, and hits of rules. Nothing of it enters the Raft log, so it
 * needs no leader and no disk.
 *
 *     nginx of node0          agent of node0                  agent of node1                  nginx of node1
 *     lets a request pass ──▶ NginxCounters collects     ──▶  report.ts dates it
 *     and notes its cost      report.ts: notices to all       fleet-buckets.ts adds it up ──▶ raises its bucket
 *
 * nginx decides alone, by its own memory (njs/src/limits/bucket.ts), and never waits for the agent. So several gateways may
 * use up the same allowance before they hear of each other. The excess stays in the bucket and delays the next request.
 *
 * Notices travel on the connections that carry Raft, at most once. An agent that may have missed some gets the greatest
 * debts instead. Agents from before rate limits ignore them, and count as silent. Without rules nothing runs and nothing is sent.
 *
 * Edges take no part in this exchange. Their counts go through the tree: `tree-counts.ts` and `edge-hits.ts`.
 *
 * What must never happen: a visitor who keeps to a limit is refused because counts arrive late or in batches.
 */

import { randomInt } from 'node:crypto'
import { decodeOrNull } from '../../lib/bytes.ts'
import type { Logger } from '../../lib/logger.ts'
import type { Collected, CollectRequest, Count } from '../../model/njs-types.ts'
import type { Clock } from '../../os/clock.ts'
import { CacheClient } from '../../platform/nginx-memory.ts'
import type { NodeId } from '../../raft/types.ts'
import { Budget } from './budget.ts'
import { Crowding } from './crowding.ts'
import { FleetBuckets } from './fleet-buckets.ts'
import { type FindRule, HitCounts } from './hit-counts.ts'
import { decodeReport, encodeReport, PeerReports, type Report, SILENCE_MS } from './report.ts'
import { TreeCounts, type TreeCountsOptions } from './tree-counts.ts'

export interface CountsOptions extends Pick<TreeCountsOptions, 'tree' | 'followers'> {
  /**
   * This is null if the host has no nginx with rules. The agent still adds up the hits of the other
   * members.
   */
  readonly nginx: Counters | null
  readonly findRule: FindRule
  /** Gets the number of requests that the gateway's sites had since the last call. */
  readonly onRequests?: (requests: number) => void
  /** Returns the other members. */
  readonly peers: () => readonly NodeId[]
  /** Whether a member may have requests to count. */
  readonly isGateway?: (member: NodeId) => boolean
  readonly notify: (to: NodeId, notice: Uint8Array) => void
  readonly clock: Clock
  readonly logger: Logger
}

export type Counters = Pick<NginxCounters, 'collect' | 'raise' | 'close'>

/** Hits are sent this often, even if there are none: that shows the others that this agent is counting. */
const HEARTBEAT_MS = 500
/**
 * The pause between two collections. It grows with the fleet, so that an agent gets at most 200
 * reports a second.
 */
const PAUSE_MS_MIN = 20
const PAUSE_MS_PER_MEMBER = 5
const RAISE_PAUSE_MS = 10
const RETRY_MS = 100
const SWEEP_MS = 5_000
/** The maximum number of counts in one request to nginx, and in one heartbeat. */
const BATCH_MAX = 2_000
/**
 * The maximum number of costs that all agents together send each second. Each agent handles them
 * all, and a flood of visitors must leave it time for Raft.
 */
const FLEET_COSTS_PER_SECOND = 40_000
/**
 * The maximum number of debts sent to an agent that is back. They take at most 500 kB, which Raft's
 * messages have to wait behind.
 */
const CATCH_UP_MAX = 10_000
/**
 * With less free memory than this, nginx gets debts from the tree only for its own visitors. That
 * keeps two thirds of the zone for them.
 */
const SPARE_BYTES = 32 * 1024 * 1024

export class Counts {
  readonly hits: HitCounts
  readonly buckets = new FleetBuckets()
  readonly crowding: Crowding
  readonly edges: TreeCounts
  readonly #options: CountsOptions
  readonly #reports = new PeerReports()
  #run = 0
  #running: AbortController | null = null
  #startedAt = 0
  readonly #budget = new Budget(HEARTBEAT_MS)
  #hasLimits = false
  #mayHaveRemovedRules = false
  #isRaising = false
  #endRest: () => void = () => {}
  #peers: readonly NodeId[] = []
  #silent: readonly NodeId[] = []

  constructor(options: CountsOptions) {
    this.#options = options
    this.hits = new HitCounts(options.findRule)
    this.crowding = new Crowding(options)
    this.edges = new TreeCounts({
      ...options,
      own: this.buckets,
      clocks: this.#reports,
      run: () => (this.#running === null ? 0 : this.#run),
      onTold: () => void this.#raise(),
    })
  }

  /** The members whose requests this gateway's limits do not count at the moment. */
  get silentMembers(): readonly NodeId[] {
    return this.#silent
  }

  /** Starts or stops the counting. Call it after each change of the rules. */
  follow({
    hasRules,
    hasLimits,
  }: {
    readonly hasRules: boolean
    readonly hasLimits: boolean
  }): void {
    this.#hasLimits = hasLimits
    this.#mayHaveRemovedRules = true
    if (hasLimits) this.#endRest()
    if (!hasRules) this.stop()
    else if (this.#running === null) this.#start()
  }

  stop(): void {
    this.#running?.abort()
    this.#running = null
    this.#endRest()
    this.#silent = []
    this.#options.nginx?.close()
    this.hits.forgetRemovedRules()
  }

  /** Ignores notices of other kinds. */
  onNotice(from: NodeId, notice: Uint8Array): void {
    const report = this.#running === null ? null : decodeOrNull(decodeReport, notice)
    if (report === null) {
      this.edges.neighbours.fromMember(from, notice)
      return
    }
    const now = this.#options.clock.now()
    const { sentAt, isBack } = this.#reports.record(from, report, now)
    if (isBack) {
      this.#send([from], 'limitDebts', this.buckets.greatestDebts(CATCH_UP_MAX, now))
      this.hits.sendAllAgain()
      this.edges.neighbours.onMemberBack(from)
    }
    const { kind, counts, periodMs } = report
    if (kind === 'ruleHits') this.hits.setPeer(from, counts)
    else if (kind === 'limitDebts') this.buckets.raise(counts, sentAt)
    else {
      this.buckets.add({ costs: counts, since: sentAt - periodMs, isLocal: false }, now)
      this.edges.add(counts, sentAt - periodMs, from)
    }
    void this.#raise()
  }

  #start(): void {
    const { clock, nginx } = this.#options
    this.#running = new AbortController()
    const { signal } = this.#running
    this.#run = randomInt(1, 2 ** 32)
    this.#startedAt = clock.now()
    const timers = [
      clock.every(HEARTBEAT_MS, () => this.#heartbeat()),
      clock.every(SWEEP_MS, () => {
        for (const each of [this.buckets, this.edges]) each.sweep(clock.now())
      }),
    ]
    for (const cancel of timers) signal.addEventListener('abort', cancel)
    this.#heartbeat()
    if (nginx !== null) void this.#collect(nginx, signal)
  }

  #heartbeat(): void {
    const { clock, peers, tree, logger } = this.#options
    if (this.#mayHaveRemovedRules) this.hits.forgetRemovedRules()
    this.#mayHaveRemovedRules = false
    this.#peers = tree.isEdge ? [] : peers()
    this.edges.tick()
    this.#endRest()
    this.#send(this.#peers, 'ruleHits', this.hits.takeUnsent(BATCH_MAX))
    const now = clock.now()
    const isDue = this.#hasLimits && now - this.#startedAt > SILENCE_MS
    const silent = isDue ? this.#findSilent(now) : []
    if (silent.join() === this.#silent.join()) return
    this.#silent = silent
    if (silent.length > 0)
      logger.warn(
        { silent },
        `rate limits do not count the requests of ${silent.join(', ')}: no counts arrive from there, so visitors may exceed the limits`,
      )
    else if (isDue) logger.info({}, 'rate limits count over all gateways again')
  }

  #findSilent(now: number): readonly NodeId[] {
    const { tree, peers, isGateway = () => true } = this.#options
    if (tree.isEdge) return this.edges.neighbours.isRooted ? [] : peers()
    return this.#peers.filter(peer => this.#reports.isSilent(peer, now) && isGateway(peer))
  }

  async #collect(nginx: Counters, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const waitMs = this.#hasLimits ? HEARTBEAT_MS : 0
      const collected = await nginx.collect(waitMs, this.#silent.length === 0 ? SILENCE_MS : 0)
      if (collected === null) await this.#pause(RETRY_MS)
      else {
        this.#take(collected)
        await this.#pauseAfter(collected)
      }
    }
  }

  async #pauseAfter({ costs, hasMore }: Collected): Promise<void> {
    if (costs.length > 0 && !hasMore) {
      await this.#pause(Math.max(PAUSE_MS_MIN, PAUSE_MS_PER_MEMBER * (this.#peers.length + 1)))
    }
    // Without limits the loop rests, since hits can wait. The first limit ends the rest at once.
    if (this.#hasLimits) return
    await new Promise<void>(resolve => {
      this.#endRest = resolve
    })
  }

  #take({ costs, hits, periodMs, isNew, freeBytes }: Collected): void {
    const now = this.#options.clock.now()
    this.buckets.add({ costs, since: now - periodMs, isLocal: true }, now)
    this.edges.add(costs, now - periodMs, null)
    const perSecond = FLEET_COSTS_PER_SECOND / (this.#peers.length + 1)
    const shared = this.buckets.fullest(costs, this.#budget.take(costs.length, perSecond, now))
    if (shared.length > 0) this.#send(this.#peers, 'limitCosts', shared, periodMs)
    this.hits.addOwn(hits)
    this.crowding.note(hits, freeBytes)
    this.#options.onRequests?.(hits.find(([key]) => key === 'request ')?.[1] ?? 0)
    if (isNew) for (const each of [this.buckets, this.edges.told]) each.markChanged()
    void this.#raise()
  }

  /** Gives nginx the debts that have changed, one request at a time. */
  async #raise(): Promise<void> {
    const { nginx, clock } = this.#options
    if (nginx === null || this.#isRaising) return
    this.#isRaising = true
    while (this.#running !== null) {
      const now = clock.now()
      const debts = this.buckets.takeChanged(BATCH_MAX, now)
      const told = this.edges.told.takeChanged(BATCH_MAX, now, key => this.#wantsTold(key, now))
      if (debts.length + told.length === 0) break
      const isDone = await nginx.raise([...debts, ...told], clock.wallMs())
      if (!isDone) {
        this.buckets.markChanged(debts.map(([key]) => key))
        this.edges.told.markChanged(told.map(([key]) => key))
      }
      await this.#pause(isDone ? RAISE_PAUSE_MS : RETRY_MS)
    }
    this.#isRaising = false
  }

  #wantsTold(key: string, now: number): boolean {
    const hasRoom = (this.crowding.freeBytes ?? Infinity) > SPARE_BYTES
    return (
      Boolean(this.edges.limitOf(key)?.isHere) && (hasRoom || this.buckets.debtOf(key, now) > 0)
    )
  }

  #send(to: readonly NodeId[], kind: Report['kind'], counts: readonly Count[], periodMs = 0): void {
    const { clock, notify } = this.#options
    if (to.length === 0) return
    const notices = encodeReport({ kind, run: this.#run, sentAt: clock.now(), periodMs, counts })
    for (const peer of to) for (const notice of notices) notify(peer, notice)
  }

  #pause(ms: number): Promise<void> {
    return new Promise(resolve => this.#options.clock.after(ms, resolve))
  }
}

/** The timeout is long, because the counts in a response that comes too late are lost. */
const TIMEOUT_MS = 10_000

/** Calls njs/src/limits/rules-counts.ts in the nginx of this host. */
export class NginxCounters {
  /** There are two connections, because a collection waits inside nginx. */
  readonly #collecting: CacheClient
  readonly #raising: CacheClient

  constructor(socket: string) {
    this.#collecting = new CacheClient(socket, TIMEOUT_MS)
    this.#raising = new CacheClient(socket, TIMEOUT_MS)
  }

  /**
   * Fetches nginx's counts. Returns null if nginx is not running, or if its configuration has no
   * rules.
   */
  async collect(waitMs: number, sharedForMs: number): Promise<Collected | null> {
    const body = JSON.stringify({ waitMs, sharedForMs } satisfies CollectRequest)
    const response = await this.#collecting.post(body, '/counts/collect')
    if (response.kind !== 'answer' || response.status !== 200) return null
    try {
      const collected = JSON.parse(response.body) as Collected
      // The response may have waited for a stalled agent.
      const lateMs = Math.max(0, Date.now() - (collected.at ?? Infinity))
      return { ...collected, periodMs: collected.periodMs + lateMs }
    } catch {
      return null
    }
  }

  /** @returns whether nginx has the debts */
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
