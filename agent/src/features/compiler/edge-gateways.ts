/** The rules on the gateways of all edges, by one question down the tree. */
import { z } from 'zod'
import { CUT_OFF, EDGE_IS_OFF } from '../../model/gateways/progress-text.ts'
import { type EdgeRules, type GatewayReport, gatewayReport } from '../../model/gateways/report.ts'
import { type Folded, folded } from '../../platform/gather/fold.ts'
import { SharedResult } from '../../platform/gather/shared-result.ts'
import type { Gather, Tree } from '../../platform/gather/tree.ts'

export type EdgeSites = EdgeRules & { readonly sitesWithErrors?: readonly string[] }

export interface EdgeGatewaysOptions {
  /** the name of this host */
  readonly self: string
  readonly tree: Pick<Tree, 'isEdge' | 'hasEdges' | 'topic'>
  report(): GatewayReport
  groupsOf(node: string): string[]
}

/** Without the fields in which edges always differ, so that their responses fold. */
const answer = z.object({
  rules: gatewayReport.omit({ loadedAt: true, labels: true, groups: true, crowdedLimits: true }),
  sitesWithErrors: z.array(z.string()),
})

type Answer = z.output<typeof answer>
type Report = Omit<EdgeSites, 'nodes' | 'groups'>

/** Only an edge that hangs takes so long. One that is not connected is not waited for. */
const GATHER_MS = 2_000
const REUSE_MS = 100

export class EdgeGateways {
  /** The sites that answer errors on this gateway. The feature that knows them sets this. */
  ownErrors: () => readonly string[] = () => []
  readonly #options: EdgeGatewaysOptions
  readonly #gather: Gather<null, Folded<Answer>>
  readonly #reports = new SharedResult(() => this.#ask())

  constructor(options: EdgeGatewaysOptions) {
    this.#options = options
    this.#gather = options.tree.topic(
      folded(options.self, {
        name: 'rules',
        question: () => null,
        own: () => this.#own(),
        value: answer.parse,
      }),
    )
  }

  get exist(): boolean {
    return this.#options.tree.hasEdges()
  }

  /** Edges with the same report and the same groups share an element. Empty without edges. */
  async all(): Promise<EdgeSites[]> {
    if (!this.exist) return []
    const reports = await this.#reports.get(REUSE_MS)
    return reports.flatMap(({ value, names }) => this.#byGroups(value, names))
  }

  #own(): Answer {
    return answer.parse({ rules: this.#options.report(), sitesWithErrors: this.ownErrors() })
  }

  async #ask(): Promise<Folded<Report>> {
    const { self, tree } = this.#options
    const { value, silent } = await this.#gather(null, GATHER_MS)
    const isCutOff = tree.isEdge && silent.includes(self)
    const answers = [...(value ?? []), ...(isCutOff ? [{ value: this.#own(), names: [self] }] : [])]
    return [
      ...answers.map(({ value, names }) => ({ value: { ...value, failure: '' }, names })),
      {
        value: { rules: null, failure: isCutOff ? CUT_OFF : EDGE_IS_OFF },
        names: silent.filter(name => name !== self),
      },
    ]
  }

  #byGroups(report: Report, names: readonly string[]): EdgeSites[] {
    const found = new Map<string, Report & { nodes: string[] }>()
    for (const name of names) {
      const groups = this.#options.groupsOf(name)
      const same = found.get(groups.join()) ?? {
        nodes: [],
        ...(groups.length > 0 && { groups }),
        ...report,
      }
      found.set(groups.join(), same)
      same.nodes.push(name)
    }
    return [...found.values()]
  }
}
