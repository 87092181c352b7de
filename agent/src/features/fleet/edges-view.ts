/**
 * The edges as one agent shows them: counts, groups and outliers, and one edge in detail.
 *
 *     each edge: recorder.ts ─► outliers.ts ─► equal answers fold in the tree ─► EdgesView ─► /v1/fleet/edges, /v1/fleet, /metrics
 *
 * The tree is asked only while somebody looks, and all who look share the result.
 */

import { z } from 'zod'
import type { Roster } from '../../edges/roster/roster.ts'
import { CUT_OFF } from '../../model/gateways/progress-text.ts'
import { EDGE_OFFLINE } from '../../model/gateways/reasons.ts'
import type { Labels } from '../../model/rules/groups.ts'
import {
  type EdgeProblem,
  edgeProblems,
  edgeProblemsOf,
  mergeEdgeProblems,
  reportOfEdges,
  type ServingProblem,
} from '../../model/traffic/problems.ts'
import { type Folded, mergeFolded, parseFolded } from '../../platform/gather/fold.ts'
import type { Gather } from '../../platform/gather/gather.ts'
import { SharedResult } from '../../platform/gather/shared-result.ts'
import { type MergedEdges, type Query, silentNames } from '../../platform/gather/topic.ts'
import type { Tree, TreePosition } from '../../platform/gather/tree.ts'
import { type EdgeDetail, type EdgeFleet, finding } from './edge-types.ts'
import { TROUBLE_NAMES } from './edge-words.ts'
import type { NodeProblem } from './fleet-types.ts'
import {
  DETAIL_CHARS_MAX,
  type EdgeState,
  edgeProblemsIn,
  edgeStateOf,
  findingsOf,
  type OwnState,
  summaryOf,
} from './outliers.ts'
import { report } from './report.ts'

export interface EdgesViewOptions {
  readonly gather: Gather
  readonly version: string
  readonly tree: Pick<Tree, 'positions'>
  readonly roster: Pick<Roster, 'get' | 'size'>
  readonly groups: { groupsOf(node: string): string[]; labelsOf(node: string): Labels } | null
  members(): readonly string[]
  own(): Promise<OwnState>
}

interface Answer {
  readonly states: Folded<EdgeState>
  readonly serving: readonly EdgeProblem[]
}

/** Only an edge that hangs reaches this timeout. A disconnected edge is not waited for. */
const GATHER_MS = 2_000
const HANGS = `it is connected, but has not responded in ${GATHER_MS / 1000} s`
const OF_SITES: readonly string[] = [
  'RaftNginxPoolDown',
  'RaftNginxSiteErrors',
  'RaftNginxSiteNotServed',
  'RaftNginxCapacity',
]

const edgeState = z.object({
  version: z.string().max(64),
  findings: z
    .array(finding.extend({ detail: z.string().max(DETAIL_CHARS_MAX) }))
    .max(TROUBLE_NAMES.length)
    .refine(all => new Set(all.map(({ trouble }) => trouble)).add('off').size === all.length + 1),
})
const ownState = report.pick({ status: true, conditions: true }).nullable()

const STATES: MergedEdges<null, Answer, Answer> = {
  name: 'fleet',
  timeoutMs: GATHER_MS,
  question: () => null,
  parse: (json, names) => ({
    states: parseFolded((json as Answer).states, names, value => edgeState.parse(value)),
    serving: edgeProblems.parse((json as Answer).serving),
  }),
  merge: answers => ({
    states: mergeFolded(answers.map(each => each.states)),
    serving: mergeEdgeProblems(answers.map(each => each.serving)),
  }),
  unpack: (value, names) => [{ value, names }],
}

export class EdgesView {
  readonly fleet = new SharedResult(() => this.#survey())
  readonly #options: EdgesViewOptions
  readonly #askAll: Query<null, Answer>
  readonly #askOne: Query<string, OwnState | null>
  /** When each edge last responded, in Unix milliseconds. */
  #seenAt = new Map<string, number>()
  #problems: readonly NodeProblem[] = []

  constructor(options: EdgesViewOptions) {
    const { gather, own } = options
    this.#options = options
    this.#askAll = gather.topic<null, Answer>({
      own: async () => answerOf(gather.self, await own()),
      edges: STATES,
    })
    // The query goes through the tree, because only a voter can send a request directly to an edge.
    this.#askOne = gather.topic<string, OwnState | null>({
      own: name => (name === gather.self ? own() : null),
      edges: {
        name: 'fleet-edge',
        timeoutMs: GATHER_MS,
        question: json => z.string().parse(json),
        value: json => ownState.parse(json),
      },
    })
  }

  get total(): number {
    return this.#options.roster.size
  }

  /** Returns the problems that the last query found. */
  problems(): NodeProblem[] {
    if (this.total === 0) return []
    const serving = this.fleet.last?.value.serving ?? []
    return [...this.#problems, ...serving]
  }

  /** Null if there is no such edge. */
  async detail(name: string): Promise<EdgeDetail | null> {
    const { tree, roster, groups, version } = this.#options
    const edge = roster.get(name)
    if (edge === null) return null
    const [state, found] = await Promise.all([this.#stateOf(name), tree.positions(GATHER_MS)])
    if (state) this.#seenAt.set(name, Date.now())
    const positions = found ?? new Map<string, TreePosition>()
    const why = found === null ? CUT_OFF : positions.has(name) ? HANGS : EDGE_OFFLINE.message
    const off = { trouble: 'off', detail: why } as const
    return {
      name,
      address: edge.address,
      joinedAt: edge.joinedAt,
      labels: groups?.labelsOf(name) ?? {},
      groups: groups?.groupsOf(name) ?? [],
      seenAt: this.#seenAt.get(name) ?? null,
      path: pathTo(name, positions),
      roundTripMs: positions.get(name)?.roundTripMs ?? null,
      children: [...positions]
        .flatMap(([child, { parent }]) => (parent === name ? child : []))
        .sort(),
      status: state?.status ?? null,
      findings: state ? findingsOf(edgeStateOf(state), version) : [off],
      conditions: state?.conditions ?? [],
    }
  }

  async #stateOf(name: string): Promise<OwnState | null> {
    const { gather, own } = this.#options
    if (name === gather.self) return own()
    const { responses } = await this.#askOne(name, { among: other => other === name })
    return responses[0]?.value ?? null
  }

  async #survey(): Promise<EdgeFleet> {
    const { groups, members, version } = this.#options
    const { responses, isCutOff } = await this.#askAll(null)
    const silent = silentNames(responses)
    // A cut-off edge reports no figures, because its own would be mistaken for those of the fleet.
    const merged = isCutOff ? undefined : responses.find(({ silence }) => silence === null)
    const value = merged?.value
    const summary = summaryOf({
      states: value?.states ?? [],
      silent: isCutOff ? [] : silent,
      version,
      members: isCutOff ? [] : members(),
      groupsOf: node => groups?.groupsOf(node) ?? [],
    })
    const serving = (value?.serving ?? []).filter(({ alert }) => OF_SITES.includes(alert))
    const fleet = {
      ...summary,
      ...(isCutOff && { total: this.total }),
      failure: isCutOff ? CUT_OFF : '',
      serving: serving.map(reportOfEdges),
    }
    this.#note(fleet, merged?.nodes ?? [], silent)
    return fleet
  }

  #note(fleet: EdgeFleet, answered: readonly string[], silent: readonly string[]): void {
    const now = Date.now()
    const isSilent = new Set(silent)
    this.#seenAt = new Map([...this.#seenAt].filter(([name]) => isSilent.has(name)))
    for (const name of answered) this.#seenAt.set(name, now)
    this.#problems = edgeProblemsIn(fleet).map(({ trouble, ...problem }) => ({
      ...problem,
      node: null,
      subject: trouble,
      since: this.#problems.find(({ subject }) => subject === trouble)?.since ?? now,
    }))
  }
}

function answerOf(self: string, state: OwnState): Answer {
  const ofSites = state.conditions.filter(({ alert }) => OF_SITES.includes(alert))
  return {
    states: [{ value: edgeStateOf(state), names: [self] }],
    serving: edgeProblemsOf(self, ofSites as ServingProblem[]),
  }
}

/** Feeders report the positions, so they may form a cycle. */
function pathTo(name: string, positions: ReadonlyMap<string, TreePosition>): string[] {
  const path: string[] = []
  let parent = positions.get(name)?.parent
  while (parent !== undefined && !path.includes(parent)) {
    path.unshift(parent)
    parent = positions.get(parent)?.parent
  }
  return path
}
