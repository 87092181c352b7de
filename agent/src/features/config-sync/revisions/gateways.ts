/** Asks the gateways which configuration their nginx runs. */

import { namesText } from '../../../model/gateways/progress-text.ts'
import { askAll, askOne, type Members, type Survey } from '../../../platform/gather/members.ts'
import { edgeAddress } from '../../../platform/gather/tree.ts'
import type { ConfigSyncStatus } from '../status.ts'
import { type EdgesReport, edgeStateOf } from './edge-reports.ts'
import { ConfigSyncRefusal } from './requests.ts'
import type { RevisionNode } from './store.ts'

const STATUS_MS = 2_000

/** What the agent of a member says about its companion. */
export interface GatewayReport
  extends Pick<ConfigSyncStatus, 'index' | 'tried' | 'error' | 'toldMs'> {
  /** a state of config sync, `off` or `silent` */
  readonly state: string
  /** missing if agent or companion are too old for trial pushes */
  readonly runsCanaries?: boolean
}

export interface GatewaysOptions extends Members {
  readonly node: RevisionNode
  readonly ownReport: () => GatewayReport
  /** Missing: there are no edges. */
  readonly edges?: Pick<Members, 'send'> & { reports(): Promise<EdgesReport[]> }
}

/** `secret` is a client's token. Only agents that do not authenticate each other ask for it. */
export class Gateways {
  readonly #options: GatewaysOptions

  constructor(options: GatewaysOptions) {
    this.#options = options
  }

  async report(id: string, secret: string | null): Promise<GatewayReport> {
    const member = this.#member(id)
    const survey = this.#survey(secret)
    if (member) return askOne(this.#options, member, survey)
    const { node, edges } = this.#options
    if (edges === undefined) return without('silent')
    const parse = (json: unknown): GatewayReport => {
      const report = survey.parse(json)
      return { ...edgeStateOf(report), toldMs: Number(report.toldMs) || 0 }
    }
    return askOne({ node, send: edges.send }, edgeAddress(id), { ...survey, token: null, parse })
  }

  async ofEdges(): Promise<EdgesReport[]> {
    return (await this.#options.edges?.reports()) ?? []
  }

  async reports(secret: string | null): Promise<(GatewayReport & { readonly id: string })[]> {
    const reports = await askAll(this.#options, this.#survey(secret))
    return reports.map(({ member, value }) => ({ ...value, id: member.id }))
  }

  /** @throws ConfigSyncRefusal unless the wanted gateway, or any, can run a trial push */
  async chooseForTrial(wanted: string | undefined, secret: string | null): Promise<string> {
    const [members, edges] = await Promise.all([this.reports(secret), this.ofEdges()])
    // Members come first: the report of the gateway decides whether all get the push.
    const named = [...members.map(each => ({ ...each, nodes: [each.id] })), ...edges]
      .map(each => ({ ...each, nodes: each.nodes.filter(id => id === (wanted ?? id)) }))
      .filter(({ nodes }) => nodes.length > 0)
    if (named.length === 0) {
      const choice =
        members.map(({ id }) => id).join(', ') + (edges.length > 0 ? ', or an edge' : '')
      throw new ConfigSyncRefusal('CONFLICT', `${wanted} is not a member; choose one of ${choice}`)
    }
    const isUp = ({ state }: { state: string }) => ['ok', 'pending', 'rejected'].includes(state)
    const [chosen] = named.find(report => isUp(report) && report.runsCanaries)?.nodes ?? []
    if (chosen !== undefined) return chosen
    const reasons = named.map(
      each => `${namesText(each.nodes)}: ${isUp(each) ? 'older than version 1.1' : each.state}`,
    )
    throw new ConfigSyncRefusal(
      'CONFLICT',
      `a trial push needs a running nginx and companion (${reasons.join(', ')})`,
    )
  }

  #survey(token: string | null): Survey<GatewayReport> {
    return {
      path: '/status',
      token,
      timeoutMs: STATUS_MS,
      parse: json => (json as { structure?: GatewayReport }).structure ?? without('off'),
      own: this.#options.ownReport,
      failed: ({ status }) =>
        without('silent', status === null ? null : `its agent answers /status with ${status}`),
    }
  }

  #member(id: string) {
    return this.#options.node.status().members.find(member => member.id === id)
  }
}

function without(state: string, error: string | null = null): GatewayReport {
  return { state, error, index: null, tried: null, toldMs: null }
}
