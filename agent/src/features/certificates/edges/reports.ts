/** What the edges serve. Each says only what it lacks, so that 1,000 edges give one short answer. */
import { z } from 'zod'
import type { Roster } from '../../../edges/roster/roster.ts'
import {
  EDGE_IS_OFF,
  groupByReason,
  type NodesBehind,
} from '../../../model/gateways/progress-text.ts'
import { type Folded, folded } from '../../../platform/gather/fold.ts'
import type { Gather, Tree } from '../../../platform/gather/tree.ts'
import { type CertificateList, type EdgesServing, neededReload } from '../api-types.ts'
import type { LocalGateway } from '../local-gateway.ts'
import { CERTIFICATES_MAX, type CertificateStore, type State } from '../store.ts'
import {
  audiencesOfCertificates,
  audiencesOfEdge,
  edgesLosingCertificate,
  type Placement,
  WITHOUT_SITE,
} from './audiences.ts'

const GATHER_MS = 3_000
const PROBLEM_CHARS_MAX = 300
const SITES_MAX = 2_000
/** For each certificate. */
const NAMES_SHOWN = 5
const REASONS_SHOWN = 8
const RELOADS_SHOWN = 20
const BEHIND = 'it is behind the core; see "raft-nginx status"'
const NOT_YET = 'its nginx does not have it yet'

const digests = z.array(z.string().max(16)).max(SITES_MAX)
const question = z.object({ index: z.int().min(0), sites: digests })
const edgeReport = z.object({
  /** Names of the certificates that it should serve, and does not. Null: it has not applied the index. */
  lacking: z.array(z.string().max(255)).max(CERTIFICATES_MAX).nullable(),
  problem: z.string().max(PROBLEM_CHARS_MAX).nullable(),
  reload: neededReload,
  /** Those of the question whose challenges it answers. Missing: it has no compiler. */
  sites: digests.optional(),
})
type Question = z.infer<typeof question>
export type EdgeReport = z.infer<typeof edgeReport>

export interface EdgeReportsOptions {
  readonly self: string
  readonly tree: Tree
  readonly roster: Pick<Roster, 'all'>
  readonly store: Pick<CertificateStore, 'read'>
  readonly gateway: Pick<LocalGateway, 'reportAt'>
  readonly placement: () => Promise<Placement>
  waitApplied(index: number, timeoutMs: number): Promise<boolean>
}

export interface EdgesSummary {
  /** by the name of each issued certificate */
  readonly serving: ReadonlyMap<string, EdgesServing>
  /** Some of the edges whose visitors wait for a reload. */
  readonly reloads: CertificateList['gateways']
}

export class EdgeReports {
  readonly #options: EdgeReportsOptions
  readonly #gather: Gather<Question, Folded<EdgeReport>>

  constructor(options: EdgeReportsOptions) {
    this.#options = options
    this.#gather = options.tree.topic(
      folded(options.self, {
        name: 'certificates',
        question: json => question.parse(json),
        value: json => edgeReport.parse(json),
        own: (asked, withinMs) => this.#own(asked, withinMs),
      }),
    )
  }

  get hasEdges(): boolean {
    return this.#options.tree.hasEdges()
  }

  /** Edges that are off are left out, and not waited for. @param sites digests of sites that wait for an order */
  async ask(sites: readonly string[] = []): Promise<Folded<EdgeReport>> {
    if (!this.hasEdges) return []
    const { version: index } = await this.#options.store.read()
    return (await this.#gather({ index, sites: sites.slice(0, SITES_MAX) }, GATHER_MS)).value ?? []
  }

  /** Null: the cluster has no edges, or has never had a certificate. */
  async summary(state: State): Promise<EdgesSummary | null> {
    if (!this.hasEdges || state.version === 0) return null
    const { self, placement } = this.#options
    const asked = { index: state.version, sites: [] }
    const { value, silent } = await this.#gather(asked, GATHER_MS)
    // An edge that is cut off still knows what it serves itself.
    const own = silent.includes(self) ? [{ value: await this.#own(asked, 0), names: [self] }] : []
    const others = silent.filter(name => name !== self)
    return summaryOf(state, await placement(), [...(value ?? []), ...own], others)
  }

  /** The edges, also those that are off, that would lose a certificate if this site were removed. */
  async dependingOn(id: string): Promise<string[]> {
    const { roster, store, placement } = this.#options
    const edges = [...roster.all().keys()].sort()
    if (edges.length === 0) return []
    const state = await store.read()
    return edgesLosingCertificate(await placement(), state, { id, edges, now: Date.now() })
  }

  async #own({ index, sites }: Question, withinMs: number): Promise<EdgeReport> {
    const { self, store, gateway, placement, waitApplied } = this.#options
    if (!(await waitApplied(index, withinMs / 2))) return { lacking: null, problem: BEHIND }
    const report = await gateway.reportAt(0)
    const state = await store.read()
    const rules = await placement()
    const own = audiencesOfEdge(rules, self)
    const served = new Set(report.served)
    const lacking = [...audiencesOfCertificates(rules, state, Date.now())].flatMap(([name, of]) => {
      const { fingerprint = '' } = state.certificates.get(name)?.issued ?? {}
      return of.some(each => own.includes(each)) && !served.has(fingerprint) ? name : []
    })
    const matters = lacking.length > 0 || report.reload !== undefined
    const answered = report.sites && new Set(report.sites)
    return {
      lacking,
      problem: matters ? (report.problem?.slice(0, PROBLEM_CHARS_MAX) ?? null) : null,
      ...(report.reload && { reload: report.reload }),
      ...(answered && { sites: sites.filter(each => answered.has(each)) }),
    }
  }
}

export function summaryOf(
  state: State,
  placement: Placement,
  reports: Folded<EdgeReport>,
  silent: readonly string[],
): EdgesSummary {
  const edges = [...reports.flatMap(({ names }) => names), ...silent]
  const audiences = new Map(edges.map(name => [name, audiencesOfEdge(placement, name)]))
  const lacking = reports.map(({ value }) => value.lacking && new Set(value.lacking))
  // Most certificates have the same edges, and the same ones lack them.
  const known = new Map<string, EdgesServing>()
  const serving = [...audiencesOfCertificates(placement, state, Date.now())].map(([name, of]) => {
    const lacks = lacking.map(names => names?.has(name) ?? true)
    const key = `${of} ${lacks.map(Number)}`
    const isFor = (edge: string) => audiences.get(edge)?.some(each => of.includes(each))
    const found = known.get(key) ?? {
      of: edges.filter(isFor).length,
      hasSite: !of.includes(WITHOUT_SITE),
      ...lacksOf(
        reports.flatMap((each, at) =>
          lacks[at] ? { ...each, names: each.names.filter(isFor) } : [],
        ),
        silent.filter(isFor),
      ),
    }
    known.set(key, found)
    return [name, found] as const
  })
  const reloads = reports.flatMap(({ value: { problem, reload }, names }) =>
    reload ? names.map(node => ({ node, problem, reload })) : [],
  )
  return { serving: new Map(serving), reloads: reloads.slice(0, RELOADS_SHOWN) }
}

/** Whether an edge that lacks a certificate gets it without an operator. */
export function isComing({ problem, reload }: EdgeReport): boolean {
  return problem === null || reload === 'due'
}

function lacksOf(
  reports: Folded<EdgeReport>,
  silent: readonly string[],
): Omit<EdgesServing, 'of' | 'hasSite'> {
  const concerned = reports.filter(({ names }) => names.length > 0)
  const all: NodesBehind[] = groupByReason([
    ...(silent.length > 0 ? [{ nodes: silent, why: EDGE_IS_OFF }] : []),
    ...concerned.map(({ value, names }) => ({ nodes: names, why: value.problem ?? NOT_YET })),
  ])
  return {
    lacking: all.reduce((sum, { nodes }) => sum + nodes.length, 0),
    isComing: concerned.some(({ value }) => isComing(value)),
    lacks: all.slice(0, REASONS_SHOWN).map(({ nodes, why }) => ({
      nodes: nodes.slice(0, NAMES_SHOWN),
      others: Math.max(0, nodes.length - NAMES_SHOWN),
      why,
    })),
  }
}
