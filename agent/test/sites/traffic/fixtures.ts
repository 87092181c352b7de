/** Gateways that count traffic, without nginx, threads or sockets. */

import type { Gather } from '../../../src/platform/gather/gather.ts'
import { Observations } from '../../../src/sites/pools/checks/observations.ts'
import type { Probe } from '../../../src/sites/pools/checks/scheduler.ts'
import { ByPath } from '../../../src/sites/traffic/by-path.ts'
import type {
  Catalog,
  KnownBackend,
  KnownPool,
  KnownSite,
} from '../../../src/sites/traffic/catalog.ts'
import { latencyBucketIndex } from '../../../src/sites/traffic/collect/latency.ts'
import { type Counts, emptyCounts, type Tally } from '../../../src/sites/traffic/collect/tally.ts'
import { FleetTraffic } from '../../../src/sites/traffic/fleet-traffic.ts'
import { Monitor } from '../../../src/sites/traffic/health/monitor.ts'
import type { NginxVerdict } from '../../../src/sites/traffic/health/nginx-watch.ts'
import { toHistoryEntries, toRankingsEntries } from '../../../src/sites/traffic/intake.ts'
import { Store } from '../../../src/sites/traffic/last-week/store.ts'
import { Totals } from '../../../src/sites/traffic/metrics.ts'
import { RequestSample } from '../../../src/sites/traffic/request-sample.ts'
import { RecentLines } from '../../../src/sites/traffic/requests/recent.ts'
import { StreamClients } from '../../../src/sites/traffic/stream-clients.ts'
import type { WorkerUsage } from '../../../src/types/gateways/capacity-schema.ts'
import type { GatewayReport } from '../../../src/types/gateways/rules-status.ts'
import { type Fields, line, talliesOf } from './lines.ts'

export const A = '127.0.0.1:81'
export const B = '127.0.0.1:82'
/** Unix seconds, in the middle of every tier's step. */
export const START = 1_800_001_835

export function countsOf(requests: number, status = 200, ms = 5): Counts {
  const counts = emptyCounts()
  counts.statuses[Math.floor(status / 100) - 1] = requests
  counts.latency.push(...new Array(latencyBucketIndex(ms)).fill(0), requests)
  const errors = status >= 500 ? requests : 0
  const failed = status === 502 ? requests : 0
  return {
    ...counts,
    requests,
    errors,
    failed,
    bytesOut: 1000 * requests,
    latencyMs: ms * requests,
  }
}

export interface Visit {
  readonly site?: string
  readonly pool?: string
  readonly backends?: readonly string[]
  readonly path?: string
  readonly refusal?: string
}

export function tallyOf(second: number, counts: Counts, visit: Visit = {}): Tally {
  const { site = 'shop.example', pool = site, backends = [A], path = '/', refusal } = visit
  const own = {
    counts,
    refusals: new Map(refusal === undefined ? [] : [[refusal, counts.requests]]),
    paths: [[path, counts.requests] as const],
    addresses: [['203.0.113.9', counts.requests] as const],
    outcomes: new Map(),
  }
  const attempts = new Map(backends.map(server => [server, counts]))
  const pools = refusal === undefined ? [{ pool, side: pool, counts, backends: attempts }] : []
  return { second, sites: new Map([[site, own]]), pools }
}

export function backendOf(address: string, more: Partial<KnownBackend> = {}): KnownBackend {
  const plain = { state: 'up', backup: false, share: 0.5, healthy: null } as const
  return { name: address, address, ...plain, detail: 'not checked', ...more }
}

/** Each site has a pool of its name, with the backends A and B. */
export function catalogWith(
  names: readonly string[],
  changes: { readonly site?: Partial<KnownSite>; readonly pool?: Partial<KnownPool> } = {},
): Catalog {
  const site = (name: string): KnownSite => {
    return {
      index: 1,
      names: [name, `www.${name}`],
      isOff: false,
      isClosed: false,
      pools: [name],
      mainPool: name,
      ...changes.site,
    }
  }
  const pool = (name: string): KnownPool => {
    const backends = [backendOf(A), backendOf(B)]
    return { isOff: false, backends, canary: null, sites: [name], owner: name, ...changes.pool }
  }
  return {
    sites: new Map(names.map(name => [name, site(name)])),
    pools: new Map(names.map(name => [name, pool(name)])),
  }
}

export class FakeGateway {
  second = START
  catalog = catalogWith(['shop.example'])
  nginx: NginxVerdict = { state: 'up', cause: '' }
  rules: GatewayReport | null = null
  usage: WorkerUsage | undefined
  backendsAccept = false
  refusal = 'connection refused'
  /** Whether the backends respond to a request for `/`; null: they cannot be asked. */
  startPage: boolean | null = null
  /** The status of the start page, by pool. It overrides `startPage`. */
  startStatuses: Record<string, number> = {}
  readonly store = new Store(null, 2 ** 25)
  readonly totals = new Totals()
  readonly monitor: Monitor
  readonly #clock = {
    now: () => this.second * 1000,
    wallMs: () => this.second * 1000,
    clusterMs: () => this.second * 1000,
    every: () => () => {},
  }
  readonly byPath = new ByPath(this.#clock)
  readonly recent = new RecentLines(this.#clock)
  readonly observations = new Observations(this.#clock)
  /** The probes that each planner wants. */
  readonly #planned = new Map<object, ReadonlyMap<string, Probe>>()

  constructor(id = 'node0') {
    this.monitor = new Monitor({
      id,
      clock: this.#clock,
      byPath: new ByPath(this.#clock),
      isCurrent: () => true,
      catalog: async () => this.catalog,
      rules: () => this.rules,
      usage: () => this.usage,
      checkNginx: async () => this.nginx,
      checks: {
        observations: this.observations,
        scheduler: {
          isBehind: false,
          planner: () => {
            const setProbes = (probes: ReadonlyMap<string, Probe>): void =>
              void this.#planned.set(setProbes, probes)
            return setProbes
          },
        },
        connect: async () => ({ passed: this.backendsAccept, detail: this.refusal }),
        askStartPage: async ({ pool }) =>
          this.startStatuses[pool] ?? (this.startPage === null ? null : this.startPage ? 200 : 500),
      },
    })
  }

  /** Runs each planned probe once. */
  async probe(): Promise<void> {
    const probes = [...this.#planned.values()].flatMap(planned => [...planned.values()])
    await Promise.all(probes.map(probe => probe.run()))
  }

  /** Sets this gateway's own verdict on the backends A and B of shop.example. */
  setVerdict({ healthy, detail }: { healthy: boolean; detail: string }): void {
    for (const address of [A, B])
      this.observations.note(
        'check',
        { pool: 'shop.example', address },
        { ok: healthy, cause: detail },
      )
  }

  count(counts: Counts, visit: Visit = {}, second = this.second): void {
    const tally = tallyOf(second, counts, visit)
    const entries = toHistoryEntries(tally, this.catalog)
    this.monitor.add(tally, this.catalog)
    this.totals.add(tally, entries)
    this.store.add({ entries, notes: toRankingsEntries(tally), gaps: [] })
  }

  /** Requests for shop.example, unless they name another site. */
  log(...requests: Fields[]): void {
    const lines = requests.map(fields => line({ site: 'shop.example', ...fields }, this.second))
    for (const tally of talliesOf(lines)) {
      this.byPath.add(tally)
      this.recent.add(tally, this.catalog)
      this.monitor.add(tally, this.catalog)
    }
    void this.probe()
  }

  /** Shows the monitor these requests for shop.example once a second. @returns the problems then */
  async visit(seconds: number, ...requests: Fields[]): Promise<string[]> {
    for (let turn = 0; turn < seconds; turn++) {
      const lines = requests.map(fields => line({ site: 'shop.example', ...fields }, this.second))
      for (const tally of talliesOf(lines)) this.monitor.add(tally, this.catalog)
      await this.after(1)
    }
    return this.after(0)
  }

  /** Lets time pass. @returns the problems then, each as `ALERT: DETAIL` */
  async after(seconds: number): Promise<string[]> {
    for (const step of [0, seconds]) {
      this.second += step
      await this.monitor.checkNginx()
      // An evaluation plans the probes that the next one needs.
      for (let turn = 0; turn < 2; turn++) {
        await this.probe()
        await this.monitor.evaluate()
      }
    }
    return this.monitor.serving().problems.map(({ alert, detail }) => `${alert}: ${detail}`)
  }

  service(gather: Gather): FleetTraffic {
    return new FleetTraffic({
      gather,
      clock: this.#clock,
      hasNginx: true,
      history: { read: async question => this.store.read(question) },
      monitor: this.monitor,
      totals: this.totals,
      byPath: this.byPath,
      sample: new RequestSample(this.#clock),
      streamClients: new StreamClients(null),
      recent: this.recent,
      intake: { problem: null, catchUp: async () => {}, close: async () => {} },
      catalog: async () => this.catalog,
    })
  }
}
