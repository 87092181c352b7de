/**
 * The traffic of visitors, as one agent shows it for the whole fleet. (The requests of the store's clients are in features/fleet.)
 *
 *     nginx ─► its log ─► collect/ ─► intake.ts ─┬► history/   a week, in SQLite in a thread         on every member
 *                                                ├► totals.ts  /metrics
 *                                                └► health/    problems in /status and /v1/fleet
 *                                     GET /v1/traffic/self     one member's part of a reply
 *                                     edge-part.ts             the edges' part, merged on its way up the tree
 *                                     replies.ts ─► GET /v1/traffic, /v1/traffic/detail              on the member that is asked
 *
 * Gateways are asked only while somebody looks. Nothing goes through the Raft log, so this works without a leader.
 *
 * What must never happen: a silent gateway looks like one without requests; a limited token learns of somebody else's traffic;
 * memory or disk grow with what visitors send; the agent's event loop waits for the history.
 */
import { setTimeout as pause } from 'node:timers/promises'
import { messageOf } from '../../lib/error-message.ts'
import { namesText } from '../../model/gateways/progress-text.ts'
import type { Range } from '../../model/traffic/api-types.ts'
import type { ServingProblem } from '../../model/traffic/problems.ts'
import type { MemberStatus } from '../../node/node-api.ts'
import type { Clock } from '../../os/clock.ts'
import { finishInTurns } from '../../os/turns.ts'
import {
  askAgent,
  gatewaysAmong,
  MemberFailed,
  type Members,
} from '../../platform/gather/members.ts'
import { type Gather, NOTHING_GATHERED, type Tree } from '../../platform/gather/tree.ts'
import { type Catalog, groupsOf, withCanaries } from './catalog.ts'
import { type EdgePart, type EdgeQuestion, edgePartOf, trafficTopic } from './edge-part.ts'
import type { Monitor } from './health/monitor.ts'
import type { History } from './history/history.ts'
import type { Reading } from './history/types.ts'
import type { Intake } from './intake.ts'
import { PART_PATH, type Part, part } from './part.ts'
import { detailOf, overviewOf, type Survey } from './replies.ts'
import type { Totals } from './totals.ts'
import { type Query, View } from './view.ts'
import { spanWindow, windowOf } from './window.ts'

export interface TrafficOptions extends Members {
  readonly clock: Pick<Clock, 'wallMs'>
  readonly tree: Pick<Tree, 'isEdge' | 'hasEdges' | 'topic'>
  /** whether the roster has this name */
  isEdge(name: string): boolean
  readonly hasNginx: boolean
  readonly history: Pick<History, 'read'>
  readonly monitor: Monitor
  readonly totals: Totals
  readonly intake: Pick<Intake, 'problem' | 'catchUp' | 'close'>
  catalog(): Promise<Catalog>
}

/** Viewers share a reply for so long. */
const REUSE_MS: Readonly<Record<Range, number>> = {
  '1m': 250,
  '5m': 500,
  '1h': 1_000,
  '24h': 2_000,
  '7d': 2_000,
}
/** A reply that took long is shared for a multiple of that time, so that viewers cannot keep the members busy. */
const REUSE_FACTOR = 4
const REUSE_MS_MAX = 4_000
/** Different questions that are being answered, or were just now. */
export const QUESTIONS_MAX = 64
const PART_MS = 4_000
const EDGES_MS = 3_000
/** A member that gave no response the last time is waited for so long. Its question goes on, and shows when it is back. */
const PATIENCE_MS = 300
/** A smaller difference between two clocks cannot be told from the time that a question takes. */
const SKEW_MS_MIN = 2_000

export class FleetTraffic {
  readonly monitor: Monitor
  readonly totals: Totals
  readonly intake: TrafficOptions['intake']
  readonly #options: TrafficOptions
  readonly #replies = new Map<string, Promise<string>>()
  readonly #silent = new Set<string>()
  readonly #gather: Gather<EdgeQuestion, EdgePart | null>

  constructor(options: TrafficOptions) {
    this.#options = options
    this.monitor = options.monitor
    this.totals = options.totals
    this.intake = options.intake
    this.#gather = options.tree.topic(trafficTopic(question => this.#ownEdgePart(question)))
  }

  async viewOf(scopes: Query['scopes']): Promise<View> {
    return new View(scopes, await this.#options.catalog())
  }

  /** Null unless the query names a gateway or a group that does not exist. */
  async faultOf({ gateway, group }: Query): Promise<string | null> {
    const { node, isEdge, catalog } = this.#options
    if (group !== undefined && !(await catalog()).groups?.names.includes(group))
      return 'group: must name a group; see "raft-nginx group list"'
    if (gateway === undefined || node.status().members.some(({ id }) => id === gateway)) return null
    return isEdge(gateway)
      ? null
      : 'gateway: must name a member or an edge; see "raft-nginx gateway list"'
  }

  /**
   * The JSON of an overview or of a detail. Null: too many questions.
   * @param token the caller's, for agents that do not authenticate each other
   */
  reply(query: Query, token: string | null): Promise<string> | null {
    const key = parametersOf(query)
    const known = this.#replies.get(key)
    if (known !== undefined || this.#replies.size >= QUESTIONS_MAX) return known ?? null
    const askedAt = performance.now()
    const reply = this.#survey(query, token).then(async survey => {
      const work = query.by === undefined ? detailOf(survey) : overviewOf(survey, query.by)
      return JSON.stringify(await finishInTurns<object>(work))
    })
    const forget = (): void => {
      const costMs = Math.min(REUSE_MS_MAX, REUSE_FACTOR * (performance.now() - askedAt))
      setTimeout(() => this.#replies.delete(key), Math.max(REUSE_MS[query.range], costMs)).unref()
    }
    reply.then(forget, forget)
    this.#replies.set(key, reply)
    return reply
  }

  /** @param askedAt Unix ms by the clock of the member that asks */
  async ownPart(query: Query, askedAt: number): Promise<Part> {
    const { node, clock, history, monitor, totals, intake } = this.#options
    const hasNginx = this.#options.hasNginx || monitor.nginx !== 'unknown'
    const now = Math.abs(clock.wallMs() - askedAt) < SKEW_MS_MIN ? askedAt : clock.wallMs()
    const view = await this.viewOf(query.scopes)
    const window = windowOf(query.range, now, query.by === undefined)
    return {
      ...(await history.read({ ...view.selectionOf(query, totals.siteNames()), window })),
      node: node.status().id,
      nginx: monitor.nginx,
      hasNginx,
      uncounted: hasNginx ? intake.problem : null,
      problems: monitor.problems.filter(
        problem => isVisible(view, problem) && isAbout(query, problem),
      ),
      failingServers: monitor.failingServers().filter(({ pool }) => view.hasPool(pool)),
    }
  }

  /**
   * This gateway's sums of some pools, and of the sites that are named or use them.
   * @param sites null: all
   * @param spans Unix seconds by the clock of the member that asks, which shows `askedAt`
   */
  async ownSums(
    {
      sites,
      pools,
    }: { readonly sites: readonly string[] | null; readonly pools: readonly string[] },
    spans: readonly (readonly [from: number, end: number])[],
    askedAt: number,
  ): Promise<Pick<Reading, 'rows' | 'lostSeconds'>[]> {
    const { clock, history, intake, catalog } = this.#options
    const now = clock.wallMs()
    const skew = Math.abs(now - askedAt) < SKEW_MS_MIN ? 0 : Math.round((now - askedAt) / 1000)
    await intake.catchUp()
    const known = (await catalog()).pools
    const users = pools.flatMap(pool => known.get(pool)?.sites ?? [])
    const rows = [
      { of: 'site', names: sites && [...new Set([...sites, ...users])] },
      { of: 'pool', names: withCanaries(pools, known) },
    ] as const
    const readings: Reading[] = []
    for (const [from, end] of spans) {
      const window = spanWindow(from + skew, end + skew, now)
      readings.push(
        await history.read({ window, rows, curve: null, notes: null, isOverview: false }),
      )
    }
    return readings
  }

  async #survey(query: Query, token: string | null): Promise<Survey> {
    const { node, tree, clock } = this.#options
    const now = clock.wallMs()
    const catalog = await this.#options.catalog()
    const isAsked = (id: string): boolean => isAmong(query, id, catalog)
    if (tree.isEdge) {
      const parts = isAsked(node.status().id) ? [await this.ownPart(query, now)] : []
      const silent = [{ node: 'all other gateways', reason: 'this edge does not reach a leader' }]
      return { query, now, catalog, parts, silent, edges: null }
    }
    const members = gatewaysAmong(node.status().members).filter(({ id }) => isAsked(id))
    const isOfMember = query.gateway !== undefined && !this.#options.isEdge(query.gateway)
    const [gathered, ...answers] = await Promise.all([
      tree.hasEdges() && !isOfMember ? this.#gather({ ...query, now }, EDGES_MS) : NOTHING_GATHERED,
      ...members.map(member =>
        this.#partOf(member, query, { now, token }).catch((error: unknown) => ({
          node: member.id,
          reason: reasonOf(error),
        })),
      ),
    ])
    const parts = answers.flatMap(answer => ('reason' in answer ? [] : answer))
    const silent: Survey['silent'][number][] = answers.flatMap(answer =>
      'reason' in answer ? answer : [],
    )
    const off = gathered.silent.filter(isAsked)
    if (off.length > 0)
      silent.push({ node: namesText(off), reason: 'off, cut off from the core, or too slow' })
    const edges = gathered.value && { ...gathered.value, names: gathered.answered.filter(isAsked) }
    return { query, now, catalog, parts, silent, edges }
  }

  async #ownEdgePart({ now, ...query }: EdgeQuestion): Promise<EdgePart | null> {
    const { id } = this.#options.node.status()
    const catalog = await this.#options.catalog()
    if (!isAmong(query, id, catalog)) return null
    return edgePartOf(await this.ownPart(query, now), groupsOf(catalog, id), query)
  }

  async #partOf(
    member: MemberStatus,
    query: Query,
    { now, token }: { readonly now: number; readonly token: string | null },
  ): Promise<Part> {
    const { node, send } = this.#options
    const path = `${PART_PATH}?${parametersOf(query)}&now=${now}`
    const asked =
      member.id === node.status().id
        ? this.ownPart(query, now)
        : askAgent(send, member, { path, token, timeoutMs: 2 * PART_MS, parse: part.parse })
    const waitMs = this.#silent.has(member.id) ? PATIENCE_MS : PART_MS
    asked.then(
      () => this.#silent.delete(member.id),
      () => {},
    )
    const answered = new AbortController()
    const late = pause(waitMs, null, { signal: answered.signal })
    const found = await Promise.race([asked, late]).finally(() => answered.abort())
    if (found === null) this.#silent.add(member.id)
    if (found === null) throw new MemberFailed('no response in time')
    if (found.node !== member.id) throw new Error(`${found.node} answers at its address`)
    return found
  }
}

export function isVisible(view: View, { site, pool }: ServingProblem): boolean {
  return view.lackFor({ site, pool }) === null
}

function isAmong({ gateway, group }: Query, id: string, catalog: Catalog): boolean {
  return id === (gateway ?? id) && (group === undefined || groupsOf(catalog, id).includes(group))
}

/** In the detail of a site, a gateway is not the worse for another site. */
function isAbout({ site }: Query, problem: ServingProblem): boolean {
  return site === undefined || (problem.site ?? site) === site
}

function parametersOf({ scopes, ...rest }: Query): string {
  const given = Object.entries({ ...rest, scopes: scopes?.join(' ') })
  return given
    .flatMap(([name, value]) => (value === undefined ? [] : `${name}=${encodeURIComponent(value)}`))
    .join('&')
}

function reasonOf(error: unknown): string {
  if (!(error instanceof MemberFailed)) return messageOf(error)
  if (error.status === null) return `its agent does not answer: ${error.message}`
  if (error.status === 404) return 'it runs a version before 1.2, which counts no traffic'
  return `it answers ${error.status}: ${error.message}`
}
