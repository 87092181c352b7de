/** The fleet's process, as far as it is the same for any features: it answers the store's calls, and reports to the store. */
import { setMaxListeners } from 'node:events'
import { Registry } from 'prom-client'
import type { Channel } from '../../lib/children/channel.ts'
import { connectToAgent } from '../../lib/children/parent.ts'
import type { Api, MountedFeature } from '../../platform/http/exchange.ts'
import { Metrics } from '../../platform/metrics.ts'
import type { FleetOffers } from '../../platform/offers.ts'
import { namesBelow } from '../../server/edges/roster/roster.ts'
import { apiOf } from '../../server/http/api.ts'
import { routesOf } from '../../server/http/target.ts'
import { FleetAway } from '../../server/site-manager/away.ts'
import type { FleetFacts, Store } from '../../server/site-manager/interface.ts'
import { accessOptionsOf } from './access-options.ts'
import type { FleetEnd, FleetSettings, StoreEnd } from './protocol.ts'
import { RemoteStore } from './remote-store.ts'
import { Reporter } from './reporter.ts'
import { RequestServer } from './serve-requests.ts'
import { STOP_TIMEOUT_MS } from './stop-timeout.ts'
import { CopyOfStore } from './store-copy.ts'

/** The fleet's features, once they have started. */
export interface StartedFleet {
  readonly features: readonly MountedFeature[]
  readonly offers: FleetOffers
  facts(): FleetFacts
}

export interface FleetProgram {
  /** Is called first. */
  prepare(settings: FleetSettings): Pick<Store, 'version' | 'clock' | 'logger'>
  start(store: Store): Promise<StartedFleet>
}

interface Running {
  readonly fleet: StartedFleet
  readonly api: Api
  readonly reporter: Reporter
}

/** With a margin, because the agent may handle its signal later than this process. */
const AGENT_STOPS_MS = STOP_TIMEOUT_MS + 200

export class FleetProcess {
  readonly #program: FleetProgram
  readonly #channel: Channel<StoreEnd, FleetEnd>
  readonly #remote: RemoteStore
  readonly #steps = {
    stopping: new AbortController(),
    closing: new AbortController(),
    closed: new AbortController(),
  }
  readonly #offers: Partial<FleetEnd> = {}
  #running: Running | null = null

  constructor(program: FleetProgram) {
    const copy = new CopyOfStore()
    this.#program = program
    this.#channel = connectToAgent<StoreEnd, FleetEnd>({
      offers: this.#offers as FleetEnd,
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
    const features = this.#running?.fleet.features ?? []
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
        for (const feature of this.#started().fleet.features) void feature.metrics(metrics)
        return metrics.text()
      },
      reservedWrite: (index, origin) => {
        for (const listener of this.#running?.api.onReservedWrite ?? []) listener(index, origin)
      },
      stopping: step => this.#steps[step].abort(),
      close: () => this.#close(),
    } satisfies Partial<FleetEnd>
  }

  async #start(settings: FleetSettings): Promise<void> {
    const stopping = this.#steps.stopping.signal
    const store = this.#remote.store(settings, { ...this.#program.prepare(settings), stopping })
    const fleet = await this.#program.start(store)
    const api = this.#apiOf(store, fleet.features)
    for (const feature of fleet.features) feature.serving(api)
    Object.assign(this.#offers, fleet.offers)
    const reporter = new Reporter(this.#channel, reportPartsOf(fleet), store.logger)
    this.#running = { fleet, api, reporter }
    stopping.addEventListener('abort', reporter.start(store))
    this.#remote.feed.onBatch(() => reporter.noteChange())
  }

  #started(): Running {
    if (this.#running === null) throw new FleetAway('it is stopping')
    return this.#running
  }

  /** The fleet's routes use no more of `node` and `changeFeed` than `Store` has. */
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

/** The fleet's fields of `/status` are the same for every request. */
function reportPartsOf({ features, facts }: StartedFleet): Map<string, () => object | null> {
  const fields = features.flatMap(({ status }) => status ?? [])
  return new Map([
    ['facts', facts],
    ...fields.map(({ field, of }) => [field, () => of(null as never)] as const),
  ])
}
