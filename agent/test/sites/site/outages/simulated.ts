/** Two gateways with real rules, monitors and views, but without nginx, backends or sockets. */

import { sitesLine } from '../../../../src/main/cli/status/status-text.ts'
import { RULE_KINDS } from '../../../../src/main/rule-kinds.ts'
import { RuleBook } from '../../../../src/sites/changes/rule-book.ts'
import { rootCauses } from '../../../../src/sites/model/problems.ts'
import type { SiteStatus } from '../../../../src/sites/model/sites/api-types.ts'
import type { TrafficOverview } from '../../../../src/sites/model/traffic/api-types.ts'
import { siteTable } from '../../../../src/sites/site/cli/report.ts'
import { Sites } from '../../../../src/sites/site/sites.ts'
import { nothingPosted } from '../../../../src/sites/status/webhook/stored.ts'
import { Tracker } from '../../../../src/sites/status/webhook/tracker.ts'
import { createCatalogReader } from '../../../../src/sites/traffic/catalog.ts'
import { overviewPage } from '../../../../src/sites/traffic/cli/top-text.ts'
import type { FleetTraffic } from '../../../../src/sites/traffic/fleet-traffic.ts'
import { toHistoryEntries } from '../../../../src/sites/traffic/intake.ts'
import type { GatewayReport } from '../../../../src/types/gateways/rules-status.ts'
import { siteCondition } from '../../../../ui/sites/health.ts'
import { gatherOf } from '../../../platform/gather-fixture.ts'
import { SimulatedNode } from '../../../server/http/simulated-node.ts'
import { ManualClock } from '../../../store/node/manual-clock.ts'
import { SETTLED } from '../../compiler/reports.ts'
import { listed } from '../../status/webhook/fixtures.ts'
import { FakeGateway } from '../../traffic/fixtures.ts'
import { type Fields, line, talliesOf } from '../../traffic/lines.ts'
import { alertsOf, type Views, wordIn } from './table.ts'

export const SITE = 'shop.example'
const IDS = ['node0', 'node1'] as const
const LOADED = { inForce: 1e6, compiled: 1e6, written: 1e6, reloaded: 1e6, latest: 1e6 }

export class SimulatedFleet {
  readonly gateways = [new FakeGateway(IDS[0]), new FakeGateway(IDS[1])] as const
  certificate = { state: 'off', source: 'off', error: null, summary: 'none' }
  readonly #node = new SimulatedNode()
  readonly #book = new RuleBook({
    kinds: RULE_KINDS,
    node: this.#node,
    feed: this.#node.machine.changes,
    zones: { ask: async () => {}, smallest: () => ({ gateway: '', capacity: 2 ** 27, free: 0 }) },
    clock: new ManualClock(),
    logger: { info() {}, warn() {}, error() {} },
  })
  readonly #sites = this.gateways.map((gateway, at) => this.#sitesOn(gateway, IDS[at] ?? ''))
  readonly #webhook = new Tracker(nothingPosted('u'), 15_000, 0)
  readonly #posted: string[] = []

  constructor() {
    for (const gateway of this.gateways) {
      gateway.rules = { ...SETTLED, ...LOADED }
      gateway.usage = { sockets: 1, descriptors: 1, abandoned: 0, backends: [] }
      gateway.backendsAccept = true
    }
  }

  /** @param rules by `kind/id` */
  async write(rules: Readonly<Record<string, object>>): Promise<void> {
    const changes = Object.entries(rules).map(([name, rule]) => {
      const [kind = '', id = ''] = name.split('/')
      return { kind, id, rule }
    })
    const written = await this.#book.write(changes)
    if (written.kind !== 'changed') throw new Error(JSON.stringify(written))
    const catalog = await createCatalogReader(this.#book)()
    for (const gateway of this.gateways) gateway.catalog = catalog
  }

  /** Each second, each gateway logs the requests that `requestsOf` returns for it. */
  async pass(seconds: number, requestsOf: (gateway: FakeGateway) => Fields[]): Promise<void> {
    for (let turn = 0; turn < seconds; turn++) {
      for (const gateway of this.gateways) {
        const lines = requestsOf(gateway).map(each => line({ site: SITE, ...each }, gateway.second))
        for (const tally of talliesOf(lines)) {
          gateway.monitor.add(tally, gateway.catalog)
          const entries = toHistoryEntries(tally, gateway.catalog)
          gateway.store.add({ entries, notes: [], gaps: [] })
        }
        await gateway.after(1)
      }
      const now = this.gateways[0].second * 1000
      this.#webhook.observe(this.#problems(), now)
      const news = this.#webhook.news(now)
      if (news !== null) this.#webhook.markPosted(news, now)
      this.#posted.push(...(news?.begun.map(({ id }) => id) ?? []))
    }
  }

  async statuses(): Promise<SiteStatus[]> {
    const sites = this.#sites[0] as Sites
    const survey = await sites.survey(null)
    return [...survey.stored('site')].map(([name, { rule }]) => sites.statusOf(name, rule, survey))
  }

  async traffic<Reply = TrafficOverview>(query: object = { by: 'site' }): Promise<Reply> {
    const all = { range: '1m', scopes: null, ...query } as const
    const other = this.gateways[1].service(gatherOf({ self: IDS[1] }))
    const send = async () => {
      const part = await other.ownPart(all, this.gateways[1].second * 1000)
      return { status: 200, headers: {}, body: JSON.stringify(part) }
    }
    const members = IDS.map(id => ({ id, agent: `http://${id}`, gateway: `http://${id}` }))
    const node = { status: () => ({ id: IDS[0], members, links: [] }) } as never
    const traffic: FleetTraffic = this.gateways[0].service(gatherOf({ node, send }))
    traffic.judgeSites = token => (this.#sites[0] as Sites).judge(token)
    return JSON.parse((await traffic.reply(all, null)) ?? '')
  }

  /** The first line of `status`. */
  sitesLine(): string {
    const members = this.gateways.map(({ monitor, rules }, at) => ({
      id: IDS[at],
      status: { serving: monitor.serving(), rules },
    }))
    return sitesLine(members as never, null)
  }

  async views(): Promise<Views> {
    const statuses = await this.statuses()
    const overview = await this.traffic()
    const top = overviewPage(overview, 120).body.map(({ text }) => text)
    const { tone, text } = siteCondition(statuses[0], overview.rows[0])
    const ready = await Promise.all(this.#sites.map(({ readiness }) => readiness.isReady(SITE)))
    return {
      list: wordIn(siteTable(statuses), SITE),
      top: wordIn(top.join('\n'), SITE),
      page: `${tone} ${text}`,
      status: alertsOf(rootCauses(this.#problems()).map(({ id }) => id)),
      webhook: alertsOf(this.#posted),
      ready: ready.map(isReady => (isReady ? 200 : 503)).join(' '),
    }
  }

  #problems() {
    return listed(
      this.gateways.flatMap(({ monitor }, at) =>
        monitor.serving().problems.map(problem => ({ ...problem, node: IDS[at] ?? '' })),
      ),
    )
  }

  #sitesOn(own: FakeGateway, id: string): Sites {
    const reportsWithShortWait = async () => ({
      gateways: this.gateways.map(({ rules, monitor }, at) => ({
        node: IDS[at] ?? '',
        rules,
        failure: '',
        ...monitor.serving(),
      })),
      edges: [],
    })
    const local = { report: () => own.rules as GatewayReport }
    return new Sites({
      storeUrls: () => [],
      book: this.#book,
      gateways: { reportsWithShortWait, local, ownHealth: () => own.monitor.faults } as never,
      certificates: { refresh: async () => {}, stateOf: () => this.certificate } as never,
      prober: {} as never,
      settings: {} as never,
      self: { id, isEdge: false },
    })
  }
}
