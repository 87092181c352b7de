/** The site manager: the process of `sites/`, which the agent of a member starts: see server/site-manager/interface.ts. */

import { setDefaultResultOrder } from 'node:dns'
import { setMaxListeners } from 'node:events'
import { Registry } from 'prom-client'
import type { Channel } from '../lib/children/channel.ts'
import { connectToAgent } from '../lib/children/parent.ts'
import { type Cancel, SystemClock } from '../lib/os/clock.ts'
import { createErrorLog, type ErrorLog } from '../lib/os/error-log.ts'
import { limitHeapGrowth } from '../lib/os/heap-growth.ts'
import { VERSION } from '../lib/os/package-files.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import type { Logger } from '../lib/pure/logger.ts'
import type { Api, MountedFeature } from '../platform/http/exchange.ts'
import { Metrics } from '../platform/metrics.ts'
import { namesBelow } from '../server/edges/roster/roster.ts'
import { accessOptionsOf, apiOf } from '../server/http/api.ts'
import { routesOf } from '../server/http/target.ts'
import { SiteManagerAway } from '../server/site-manager/away.ts'
import type { Store } from '../server/site-manager/interface.ts'
import { NotServing } from '../store/api/node-api.ts'
import { agentLogger } from './agent-logger.ts'
import {
  type SiteManagerEnd,
  type SiteManagerSettings,
  STOP_TIMEOUT_MS,
  type StoreEnd,
} from './channel/protocol.ts'
import { CopyOfStore, RemoteStore } from './channel/remote-store.ts'
import { RequestServer } from './channel/serve-requests.ts'

interface Running {
  readonly features: readonly MountedFeature[]
  readonly api: Api
  readonly reporter: Reporter
}

/** With a margin, because the agent may handle its signal later than this process. */
const AGENT_STOPS_MS = STOP_TIMEOUT_MS + 200

class SiteManagerProcess {
  readonly #channel: Channel<StoreEnd, SiteManagerEnd>
  readonly #remote: RemoteStore
  readonly #steps = {
    stopping: new AbortController(),
    closing: new AbortController(),
    closed: new AbortController(),
  }
  readonly #offers: Partial<SiteManagerEnd> = {}
  #running: Running | null = null

  constructor() {
    const copy = new CopyOfStore()
    this.#channel = connectToAgent<StoreEnd, SiteManagerEnd>({
      offers: this.#offers as SiteManagerEnd,
      preface: () => copy.last.epoch,
      onPreface: copy.receive.bind(copy),
      onError: error => {
        throw error
      },
    })
    this.#remote = new RemoteStore(this.#channel, copy)
    Object.assign(this.#offers, this.#remote.offers, this.#ownOffers())
    setMaxListeners(0, ...Object.values(this.#steps).map(({ signal }) => signal))
  }

  /** Ends this process, after the time that an agent has to stop it in order. */
  endSoon(): void {
    setTimeout(() => void this.#close().finally(() => process.exit(0)), AGENT_STOPS_MS)
  }

  /** Ends the background work, and lets the features save what they must. */
  async #close(): Promise<void> {
    for (const step of Object.values(this.#steps)) step.abort()
    const features = this.#running?.features ?? []
    this.#running = null
    await Promise.all(features.map(feature => feature.close()))
  }

  #ownOffers() {
    const requests = new RequestServer(this.#channel)
    return {
      start: settings => this.#start(settings),
      beat: () => {},
      reportSoon: () => this.#running?.reporter.reportSoon(),
      serve: async request => {
        const { api, reporter } = this.#started()
        const reply = await requests.serve(api, request)
        // The client may read `/status` next. The report precedes this reply, unless one was just made.
        reporter.reportSoon()
        return reply
      },
      clientLeft: request => requests.clientLeft(request),
      metrics: () => {
        const metrics = new Metrics(new Registry())
        for (const feature of this.#started().features) void feature.metrics(metrics)
        return metrics.text()
      },
      reservedWrite: (index, origin) => {
        for (const listener of this.#running?.api.onReservedWrite ?? []) listener(index, origin)
      },
      stopping: step => this.#steps[step].abort(),
      close: () => this.#close(),
    } satisfies Partial<SiteManagerEnd>
  }

  async #start(settings: SiteManagerSettings): Promise<void> {
    const stopping = this.#steps.stopping.signal
    const logger = agentLogger(settings.config).child({ process: 'fleet' })
    process.on('uncaughtException', error => {
      logger.fatal({ err: error }, `the site manager stops: ${messageOf(error)}`)
      process.exit(1)
    })
    const clock = new SystemClock()
    const store = this.#remote.store(settings, { version: VERSION, clock, logger, stopping })
    const code = await import('./site-manager-features.ts')
    limitHeapGrowth()
    const services = await code.startSiteManager(store)
    const features = code.mountSiteManager(services, false)
    const api = this.#apiOf(store, features)
    for (const feature of features) feature.serving(api)
    Object.assign(this.#offers, code.siteManagerOffersOf(services))
    const parts = new Map<string, () => object | null>([['facts', () => code.factsOf(services)]])
    // The site manager's fields of `/status` are the same for every request.
    for (const { status } of features)
      if (status) parts.set(status.field, () => status.of(null as never))
    const reporter = new Reporter(this.#channel, parts, logger)
    this.#running = { features, api, reporter }
    stopping.addEventListener('abort', reporter.start(store))
    this.#remote.feed.onBatch(() => reporter.noteChange())
  }

  #started(): Running {
    if (this.#running === null) throw new SiteManagerAway('it is stopping')
    return this.#running
  }

  /** The site manager's routes use no more of `node` and `changeFeed` than `Store` has. */
  #apiOf(store: Store, features: readonly MountedFeature[]): Api {
    const { config, roster } = store
    const all = routesOf(features.flatMap(({ routes }) => routes))
    return apiOf(
      {
        features,
        node: store.clientNode as Api['node'],
        changeFeed: this.#remote.feed as Api['changeFeed'],
        acl: store.tokens,
        version: store.version,
        log: store.logger,
        sendToAgent: store.peers.send,
        edgesBelow: level => namesBelow(roster.all(), level),
        ...accessOptionsOf(config),
      },
      {
        routes: {
          all,
          parse: () => {
            throw new Error('only the store parses requests')
          },
        },
        closing: this.#steps.closing.signal,
        closed: this.#steps.closed.signal,
      },
    )
  }
}

const REPORT_MS = 500
/** Between two reports on request lies at least this time, and this multiple of the time that the last one took. */
const PAUSE_MS_MIN = 20
const PAUSE_FACTOR = 10
/** A change takes about so long to reach nginx. Commands wait for that, so reports are frequent meanwhile. */
const CHANGE_MS = 2_000

type ToStore = Pick<Channel<StoreEnd, SiteManagerEnd>, 'tell'>
/** By the name of a part of the report, what reads it. */
type Parts = ReadonlyMap<string, () => object | null>

/** Sends the store what it must know of the site manager without asking. Each report is also the site manager's sign of life. */
export class Reporter {
  readonly #channel: ToStore
  readonly #parts: Parts
  readonly #logError: ErrorLog
  readonly #sent = new Map<string, string>()
  #nextAt = 0
  #changedAt = Number.NEGATIVE_INFINITY
  #timer: NodeJS.Timeout | null = null

  constructor(channel: ToStore, parts: Parts, logger: Logger) {
    this.#channel = channel
    this.#parts = parts
    this.#logError = createErrorLog(logger)
  }

  start({ clock }: Pick<Store, 'clock'>): Cancel {
    this.#report()
    return clock.every(REPORT_MS, () => this.#report())
  }

  noteChange(): void {
    this.#changedAt = performance.now()
    this.#timer ??= setTimeout(() => this.#report(), PAUSE_MS_MIN)
  }

  /** At once, unless the last report was just made. */
  reportSoon(): void {
    const waitMs = this.#nextAt - performance.now()
    if (waitMs <= 0) this.#report()
    else this.#timer ??= setTimeout(() => this.#report(), waitMs)
  }

  #report(): void {
    const startedAt = performance.now()
    if (this.#timer !== null) clearTimeout(this.#timer)
    this.#timer = null
    const changed: Record<string, string> = {}
    for (const [name, read] of this.#parts) {
      try {
        const json = JSON.stringify(read())
        if (json !== this.#sent.get(name)) changed[name] = json
        this.#sent.set(name, json)
      } catch (error) {
        if (!(error instanceof NotServing)) this.#logError(error, `/status shows an old "${name}"`)
      }
    }
    this.#channel.tell('report', changed)
    const tookMs = performance.now() - startedAt
    this.#nextAt = performance.now() + Math.max(PAUSE_MS_MIN, PAUSE_FACTOR * tookMs)
    if (startedAt - this.#changedAt < CHANGE_MS) this.reportSoon()
  }
}

process.title = 'raft-nginx fleet'
setDefaultResultOrder('ipv4first')

const siteManager = new SiteManagerProcess()

// A terminal or an old unit sends these to the agent too, which then stops the site manager in its turn. Otherwise it starts a new one.
for (const signal of ['SIGTERM', 'SIGINT']) process.on(signal, () => siteManager.endSoon())
