/**
 * The edges as one agent shows them: counts, groups and outliers, and one edge in detail.
 *
 *     each edge: recorder.ts ─► outliers.ts ─► equal answers fold in the tree ─► EdgesView ─► /v1/fleet/edges, /v1/fleet, /metrics
 *
 * The tree is asked only while somebody looks, and all who look share the result.
 */
import { z } from 'zod'
import type { Roster } from '../../edges/roster/roster.ts'
import { CUT_OFF, EDGE_IS_OFF } from '../../model/gateways/progress-text.ts'
import type { Labels } from '../../model/rules/groups.ts'
import {
  type EdgeProblem,
  edgeProblems,
  edgeProblemsOf,
  mergeEdgeProblems,
  reportOfEdges,
  type ServingProblem,
} from '../../model/traffic/problems.ts'
import { type Folded, folded } from '../../platform/gather/fold.ts'
import { SharedResult } from '../../platform/gather/shared-result.ts'
import {
  type Gather,
  NOTHING_GATHERED,
  type Place,
  type Topic,
  type Tree,
} from '../../platform/gather/tree.ts'
import { type EdgeDetail, type EdgeFleet, finding } from './edge-types.ts'
import { TROUBLE_NAMES } from './edge-words.ts'
import type { FleetProblem } from './fleet-types.ts'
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
  /** the name of this host */
  readonly self: string
  readonly version: string
  readonly tree: Tree
  readonly roster: Pick<Roster, 'get' | 'size'>
  readonly groups: { groupsOf(node: string): string[]; labelsOf(node: string): Labels } | null
  members(): readonly string[]
  own(): Promise<OwnState>
}

interface Answer {
  readonly states: Folded<EdgeState>
  readonly serving: readonly EdgeProblem[]
}

/** Only an edge that hangs takes so long. One that is not connected is not waited for. */
const GATHER_MS = 2_000
const HANGS = `it is connected, but has not responded in ${GATHER_MS / 1000} s`
const OF_SITES: readonly string[] = [
  'RaftNginxPoolDown',
  'RaftNginxSiteErrors',
  'RaftNginxSiteNotServed',
]

const edgeState = z.object({
  version: z.string().max(64),
  findings: z
    .array(finding.extend({ detail: z.string().max(DETAIL_CHARS_MAX) }))
    .max(TROUBLE_NAMES.length)
    .refine(all => new Set(all.map(({ trouble }) => trouble)).add('off').size === all.length + 1),
})
const ownState = report.pick({ status: true, conditions: true }).nullable()

export class EdgesView {
  readonly fleet = new SharedResult(() => this.#survey())
  readonly #options: EdgesViewOptions
  readonly #gather: Gather<null, Answer>
  readonly #gatherOne: Gather<string, Folded<OwnState | null>>
  /** when each edge last answered, Unix ms */
  #seenAt = new Map<string, number>()
  #problems: readonly (FleetProblem & { readonly trouble: string })[] = []

  constructor(options: EdgesViewOptions) {
    const { self, tree, own } = options
    this.#options = options
    this.#gather = tree.topic(stateTopic(options))
    // Not a request to that edge: only a voter can send one.
    this.#gatherOne = tree.topic(
      folded<string, OwnState | null>(self, {
        name: 'fleet-edge',
        question: z.string().parse,
        own: async name => (name === self ? ownState.parse(await own()) : null),
        value: ownState.parse,
      }),
    )
  }

  get total(): number {
    return this.#options.roster.size
  }

  /** As of the last result. */
  problems(): FleetProblem[] {
    if (this.total === 0) return []
    const serving = this.fleet.last?.value.serving ?? []
    return [...this.#problems.map(({ trouble: _, ...problem }) => problem), ...serving]
  }

  /** Null if there is no such edge. */
  async detail(name: string): Promise<EdgeDetail | null> {
    const { self, tree, roster, groups, version, own } = this.#options
    const edge = roster.get(name)
    if (edge === null) return null
    const answerOf = async () =>
      (await this.#gatherOne(name, GATHER_MS)).value?.find(({ names }) => names.includes(name))
        ?.value
    const [state, places] = await Promise.all([
      name === self ? own() : answerOf(),
      tree.places(GATHER_MS),
    ])
    if (state) this.#seenAt.set(name, Date.now())
    const isCutOff = tree.isEdge && !places.has(self)
    const why = isCutOff ? CUT_OFF : places.has(name) ? HANGS : EDGE_IS_OFF
    const off = { trouble: 'off', detail: why } as const
    return {
      name,
      address: edge.address,
      joinedAt: edge.joinedAt,
      labels: groups?.labelsOf(name) ?? {},
      groups: groups?.groupsOf(name) ?? [],
      seenAt: this.#seenAt.get(name) ?? null,
      path: pathTo(name, places),
      roundTripMs: places.get(name)?.roundTripMs ?? null,
      children: [...places].flatMap(([child, { parent }]) => (parent === name ? child : [])).sort(),
      status: state?.status ?? null,
      findings: state ? findingsOf(edgeStateOf(state), version) : [off],
      conditions: state?.conditions ?? [],
    }
  }

  async #survey(): Promise<EdgeFleet> {
    const { self, tree, groups, members, version } = this.#options
    const { value, answered, silent } =
      this.total === 0 ? NOTHING_GATHERED : await this.#gather(null, GATHER_MS)
    const isCutOff = tree.isEdge && !answered.includes(self)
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
    this.#note(fleet, answered, silent)
    return fleet
  }

  #note(fleet: EdgeFleet, answered: readonly string[], silent: readonly string[]): void {
    const now = Date.now()
    const isSilent = new Set(silent)
    this.#seenAt = new Map([...this.#seenAt].filter(([name]) => isSilent.has(name)))
    for (const name of answered) this.#seenAt.set(name, now)
    this.#problems = edgeProblemsIn(fleet).map(problem => ({
      ...problem,
      node: null,
      since: this.#problems.find(({ trouble }) => trouble === problem.trouble)?.since ?? now,
    }))
  }
}

function stateTopic({ self, own }: EdgesViewOptions): Topic<null, Answer> {
  const name = 'fleet'
  const states = folded<OwnState | null, EdgeState>(self, {
    name,
    question: () => null,
    value: edgeState.parse,
    own: async state => edgeStateOf(state ?? (await own())),
  })
  return {
    name,
    question: () => null,
    async own(_, withinMs) {
      const state = await own()
      const ofSites = state.conditions.filter(({ alert }) => OF_SITES.includes(alert))
      return {
        states: await states.own(state, withinMs),
        serving: edgeProblemsOf(self, ofSites as ServingProblem[]),
      }
    },
    parse: (json, names) => ({
      states: states.parse((json as Answer).states, names),
      serving: edgeProblems.parse((json as Answer).serving),
    }),
    merge: answers => ({
      states: states.merge(
        answers.map(each => each.states),
        null,
      ),
      serving: mergeEdgeProblems(answers.map(each => each.serving)),
    }),
  }
}

/** Feeders report the places, so they may form a circle. */
function pathTo(name: string, places: ReadonlyMap<string, Place>): string[] {
  const path: string[] = []
  let parent = places.get(name)?.parent
  while (parent !== undefined && !path.includes(parent)) {
    path.unshift(parent)
    parent = places.get(parent)?.parent
  }
  return path
}
