/** The site manager, as far as it is the same for any features: it answers the store's calls, and reports to the store. */
import { setMaxListeners } from 'node:events'
import { Registry } from 'prom-client'
import type { Channel } from '../../lib/children/channel.ts'
import { connectToAgent } from '../../lib/children/parent.ts'
import type { Api, MountedFeature } from '../../platform/http/exchange.ts'
import { Metrics } from '../../platform/metrics.ts'
import type { SiteManagerOffers } from '../../platform/offers.ts'
import { namesBelow } from '../../server/edges/roster/roster.ts'
import { apiOf } from '../../server/http/api.ts'
import { routesOf } from '../../server/http/target.ts'
import { SiteManagerAway } from '../../server/site-manager/away.ts'
import type { SiteManagerFacts, Store } from '../../server/site-manager/interface.ts'
import { accessOptionsOf } from './access-options.ts'
import type { SiteManagerEnd, SiteManagerSettings, StoreEnd } from './protocol.ts'
import { RemoteStore } from './remote-store.ts'
import { Reporter } from './reporter.ts'
import { RequestServer } from './serve-requests.ts'
import { STOP_TIMEOUT_MS } from './stop-timeout.ts'
import { CopyOfStore } from './store-copy.ts'

/** The site manager's features, once they have started. */
export interface StartedSiteManager {
  readonly features: readonly MountedFeature[]
  readonly offers: SiteManagerOffers
  facts(): SiteManagerFacts
}

export interface SiteManagerProgram {
  /** Is called first. */
  prepare(settings: SiteManagerSettings): Pick<Store, 'version' | 'clock' | 'logger'>
  start(store: Store): Promise<StartedSiteManager>
}

interface Running {
  readonly siteManager: StartedSiteManager
  readonly api: Api
  readonly reporter: Reporter
}

/** With a margin, because the agent may handle its signal later than this process. */
const AGENT_STOPS_MS = STOP_TIMEOUT_MS + 200

export class SiteManagerProcess {
  readonly #program: SiteManagerProgram
  readonly #channel: Channel<StoreEnd, SiteManagerEnd>
  readonly #remote: RemoteStore
  readonly #steps = {
    stopping: new AbortController(),
    closing: new AbortController(),
    closed: new AbortController(),
  }
  readonly #offers: Partial<SiteManagerEnd> = {}
  #running: Running | null = null

  constructor(program: SiteManagerProgram) {
    const copy = new CopyOfStore()
    this.#program = program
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
    const features = this.#running?.siteManager.features ?? []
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
        for (const feature of this.#started().siteManager.features) void feature.metrics(metrics)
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
    const store = this.#remote.store(settings, { ...this.#program.prepare(settings), stopping })
    const siteManager = await this.#program.start(store)
    const api = this.#apiOf(store, siteManager.features)
    for (const feature of siteManager.features) feature.serving(api)
    Object.assign(this.#offers, siteManager.offers)
    const reporter = new Reporter(this.#channel, reportPartsOf(siteManager), store.logger)
    this.#running = { siteManager, api, reporter }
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

/** The site manager's fields of `/status` are the same for every request. */
function reportPartsOf({ features, facts }: StartedSiteManager): Map<string, () => object | null> {
  const fields = features.flatMap(({ status }) => status ?? [])
  return new Map([
    ['facts', facts],
    ...fields.map(({ field, of }) => [field, () => of(null as never)] as const),
  ])
}
