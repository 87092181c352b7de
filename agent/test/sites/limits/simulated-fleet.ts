/**
 * The agents' real code for rate limits and nginx's real bucket, on simulated time and links. Each host has a clock of its own.
 * Three voters are 1 ms apart, and node0 leads. `scripts/bench rules --only error` uses it too.
 */
import { setImmediate as settle } from 'node:timers/promises'
import { pino } from 'pino'
import { type Buckets, charge } from '../../../../njs/src/limits/bucket.ts'
import type { Cancel, Clock } from '../../../src/lib/os/clock.ts'
import { Prng } from '../../../src/lib/pure/prng.ts'
import { NO_TREE, type NoticeListener } from '../../../src/platform/gather/tree.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { CountExchange, type Counters } from '../../../src/sites/limits/counts.ts'
import { bucketParametersOf } from '../../../src/sites/limits/limit.ts'
import type { Collected, Count } from '../../../src/types/njs-types.ts'

export interface FleetShape {
  readonly edges: number
  readonly rate: string
  readonly burst: number
  /** Of each link of the tree. Each notice takes up to a tenth longer. */
  readonly roundTripMs?: number
}

export const VOTERS = ['node0', 'node1', 'node2'].map(asNodeId)
const LOGGER = pino({ level: 'silent' })
/** nginx looks for new costs this often. */
const POLL_MS = 5

/** Events by whole ms. */
class Time {
  now = 0
  readonly #events = new Map<number, (() => void)[]>()

  after(ms: number, event: () => void): Cancel {
    const at = this.now + Math.max(1, Math.ceil(ms))
    let isCancelled = false
    const events = this.#events.get(at) ?? []
    this.#events.set(at, events)
    events.push(() => isCancelled || event())
    return () => {
      isCancelled = true
    }
  }

  async pass(ms: number): Promise<void> {
    for (const end = this.now + ms; this.now < end;) {
      const events = this.#events.get(++this.now) ?? []
      this.#events.delete(this.now)
      for (const event of events) event()
      if (events.length > 0) await settle()
    }
  }

  clockAt(offset: number): Clock {
    const every = (ms: number, event: () => void): Cancel => {
      const repeat = (): void => {
        cancel = this.after(ms, repeat)
        event()
      }
      let cancel = this.after(offset % ms, repeat)
      return () => cancel()
    }
    const now = () => this.now + offset
    const after = this.after.bind(this)
    return {
      now,
      wallMs: now,
      clusterMs: now,
      every,
      after,
      immediate: event => void after(0, event),
    }
  }
}

/** As njs/src/limits/rules-counts.ts. */
class SimulatedNginx implements Counters {
  readonly #clock: Clock
  readonly #emptyAt = new Map<string, number>()
  readonly #usage = new Map<string, number>()
  #since = 0
  #onCost: (() => void) | null = null
  readonly #buckets: Buckets = {
    get: key => this.#emptyAt.get(key),
    add: (key, value) => Boolean(this.#emptyAt.set(key, value)),
    set: (key, value) => this.#emptyAt.set(key, value),
    incr: (key, delta) => this.#emptyAt.set(key, this.#at(key) + delta).get(key) ?? 0,
    freeSpace: () => Infinity,
  }

  constructor(clock: Clock) {
    this.#clock = clock
  }

  request(key: string, rate: readonly [costMs: number, capacityMs: number]): boolean {
    if (charge(this.#buckets, key, rate, this.#clock.now()) > rate[1]) return false
    this.#usage.set(key, (this.#usage.get(key) ?? 0) + rate[0])
    this.#onCost?.()
    return true
  }

  async collect(): Promise<Collected> {
    const clock = this.#clock
    if (this.#usage.size === 0) {
      await new Promise<void>(resolve => {
        this.#onCost = resolve
      })
      this.#since = clock.now()
      await new Promise<void>(resolve => clock.after(POLL_MS, resolve))
    }
    const costs = [...this.#usage]
    const periodMs = clock.now() - this.#since
    this.#usage.clear()
    this.#since = clock.now()
    const memory = { isNew: false, freeBytes: Infinity }
    return { costs, hits: [], periodMs, at: clock.now(), hasMore: false, ...memory }
  }

  async raise(debts: readonly Count[], wallMs: number): Promise<boolean> {
    for (const [key, debt] of debts) {
      const target = Math.floor(wallMs + debt) + (this.#usage.get(key) ?? 0)
      this.#emptyAt.set(key, Math.max(this.#at(key), target))
    }
    return true
  }

  close(): void {}

  #at(key: string): number {
    return this.#emptyAt.get(key) ?? 0
  }
}

interface Host {
  readonly counts: CountExchange
  readonly nginx: SimulatedNginx
  readonly listener: NoticeListener
}

export class SimulatedFleet {
  readonly time = new Time()
  /** The feeders first. Up to 32 edges have none. */
  readonly edges: readonly string[]
  /** By edge; null: it is not connected. */
  readonly parents = new Map<string, string | null>()
  /** By host: what it has sent and received. */
  readonly bytes = new Map<string, number>()
  /** By host: notices from and to it arrive no earlier than this time. */
  readonly stalledUntil = new Map<string, number>()
  readonly limit: ReturnType<typeof bucketParametersOf>
  readonly #hosts = new Map<string, Host>()
  readonly #feeders: ReadonlySet<string>
  readonly #oneWayMs: number
  readonly #lastArrivals = new Map<string, number>()
  readonly #prng = new Prng(1)

  constructor({ edges, rate, burst, roundTripMs = 100 }: FleetShape) {
    this.limit = bucketParametersOf('bench', { rate, burst, by: 'ip', match: [] })
    this.#oneWayMs = roundTripMs / 2
    this.edges = Array.from({ length: edges }, (_, at) => `edge${at}`)
    const feeders = edges > 32 ? Math.ceil(edges / 32) : 0
    this.#feeders = new Set(this.edges.slice(0, feeders))
    for (const [at, name] of this.edges.entries()) {
      const isBelowVoter = at < feeders || feeders === 0
      this.parents.set(name, isBelowVoter ? `node${1 + (at % 2)}` : `edge${at % feeders}`)
    }
    for (const name of [...VOTERS, ...this.edges]) this.restart(name)
  }

  countsOf(name: string): CountExchange {
    return this.#host(name).counts
  }

  /** @returns whether it passes */
  request(gateway: string, visitor: string): boolean {
    const { prefix, costMs, capacityMs } = this.limit
    return this.#host(gateway).nginx.request(prefix + visitor, [costMs, capacityMs])
  }

  /** A visitor sends at an even pace, each time to a random one of the gateways. */
  async visit(
    visitor: string,
    gateways: readonly string[],
    { perSecond, seconds }: { readonly perSecond: number; readonly seconds: number },
  ): Promise<{ readonly atMs: number; readonly hasPassed: boolean }[]> {
    const start = this.time.now
    const sent = []
    for (let at = 0; at < perSecond * seconds; at++) {
      const atMs = Math.floor((at * 1000) / perSecond)
      await this.time.pass(start + atMs - this.time.now)
      const gateway = gateways[this.#prng.between(0, 1e9) % gateways.length] ?? ''
      sent.push({ atMs, hasPassed: this.request(gateway, visitor) })
    }
    return sent
  }

  /** As if the edge had sent it. */
  sendUp(edge: string, notice: Uint8Array): void {
    const child = { name: edge, feeds: this.#feeders.has(edge) }
    const parent = this.parents.get(edge)
    if (parent) this.#send(edge, parent, notice, to => to.listener.fromChild?.(notice, child))
  }

  /** With an empty memory, and another clock. */
  restart(name: string): void {
    this.#hosts.get(name)?.counts.stop()
    const clock = this.time.clockAt(this.#prng.between(1_000, 1e8))
    const nginx = new SimulatedNginx(clock)
    const listener = {}
    const others = VOTERS.filter(id => id !== name)
    const counts = new CountExchange({
      nginx,
      clock,
      logger: LOGGER,
      findRule: () => ({}),
      peers: () => others,
      followers: () => others.filter(id => id !== 'node0'),
      notify: (id, notice) =>
        this.#send(name, id, notice, to => to.counts.onNotice(asNodeId(name), notice)),
      tree: {
        isEdge: this.parents.has(name),
        hasEdges: () => this.edges.length > 0,
        parent: () => this.parents.get(name) ?? null,
        children: () => this.edges.filter(edge => this.parents.get(edge) === name),
        notices: (channel, given) => {
          Object.assign(listener, given)
          return {
            ...NO_TREE.notices(channel, given),
            toParent: notice => this.sendUp(name, notice),
            toChild: (child, notice) => this.#sendDown(name, child, notice),
          }
        },
      },
    })
    this.#hosts.set(name, { counts, nginx, listener })
    const known = { ...this.limit, isHere: true, isFor: () => true }
    counts.edges.setLimits(new Map([[this.limit.prefix, known]]))
    counts.onRulesChanged({ hasRules: true, hasLimits: true })
  }

  #sendDown(parent: string, child: string, notice: Uint8Array): void {
    this.#send(parent, child, notice, to => {
      if (this.parents.get(child) === parent) to.listener.fromParent?.(notice)
    })
  }

  /** In order, as over TCP. */
  #send(from: string, to: string, { length }: Uint8Array, deliver: (to: Host) => void): void {
    const isInTree = this.parents.has(from) || this.parents.has(to)
    const ms = isInTree ? this.#oneWayMs * (1 + this.#prng.between(0, 10) / 100) : 1
    const link = `${from} ${to}`
    const stalls = [from, to].map(name => this.stalledUntil.get(name) ?? 0)
    const at = Math.max(this.time.now + ms, this.#lastArrivals.get(link) ?? 0, ...stalls)
    this.#lastArrivals.set(link, at)
    for (const name of [from, to]) this.bytes.set(name, (this.bytes.get(name) ?? 0) + length)
    this.time.after(at - this.time.now, () => deliver(this.#host(to)))
  }

  #host(name: string): Host {
    const host = this.#hosts.get(name)
    if (host === undefined) throw new Error(`there is no host ${name}`)
    return host
  }
}
