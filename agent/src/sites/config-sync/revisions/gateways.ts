/**
 * Asks the gateways which version of the config sync files their nginx runs, for `config-sync status`. It also chooses
 * the gateway for a trial push: a push that one gateway runs before all others.
 */

import { namesText } from '../../../lib/pure/format.ts'
import type { Gather } from '../../../platform/gather/gather.ts'
import type { Query, Role } from '../../../platform/gather/topic.ts'
import { configSyncTopic, type GatewayReport, REPORT_REQUEST, reportOf } from './gateway-report.ts'
import { ConfigSyncRefusal } from './requests.ts'

export interface GatewaysOptions {
  /** Sends a query to one gateway, or to all. */
  readonly gather: Gather
  /**
   * Returns this gateway's report: the state of its config sync, and the log index that its nginx
   * runs.
   */
  readonly ownReport: () => GatewayReport
}

/** Gateways with the same report. */
type ReportGroup = GatewayReport & { readonly role: Role; readonly nodes: readonly string[] }

/**
 * Queries the gateways. Each method takes the client's `token` and passes it on, because agents
 * that do not authenticate each other require a token.
 */
export class Gateways {
  readonly #options: GatewaysOptions
  readonly #query: Query<null, GatewayReport>

  constructor(options: GatewaysOptions) {
    this.#options = options
    this.#query = options.gather.topic(configSyncTopic(options.ownReport))
  }

  async report(id: string, token: string | null): Promise<GatewayReport> {
    const { gather, ownReport: own } = this.#options
    return reportOf(await gather.ask(id, { ...REPORT_REQUEST, token, own }))
  }

  async reports(token: string | null, withEdges = true): Promise<ReportGroup[]> {
    const { responses } = await this.#query(null, { token, withEdges })
    // `reportOf` gives a gateway that did not respond the state `silent`.
    return responses.map(response => ({
      ...reportOf(response),
      role: response.role,
      nodes: response.nodes,
    }))
  }

  /**
   * Returns the id of the gateway that is to run a trial push.
   * @param requested the gateway that the operator has named, if any
   * @throws ConfigSyncRefusal if the requested gateway cannot run a trial push, or if no gateway
   * can
   */
  async chooseForTrial(requested: string | undefined, token: string | null): Promise<string> {
    // The chosen gateway's report decides whether all gateways get the push, so a Raft member is preferred to an edge
    // (a non-member gateway, which is trusted less). `reports` lists the members first, and the first suitable gateway
    // is chosen.
    const groups = await this.reports(token)
    const candidates = groups
      .map(group => ({ ...group, nodes: group.nodes.filter(id => id === (requested ?? id)) }))
      .filter(({ nodes }) => nodes.length > 0)
    if (candidates.length === 0) {
      const choices = groups.flatMap(({ role, nodes }) =>
        role === 'member' ? nodes : 'or an edge',
      )
      const choice = [...new Set(choices)].join(', ')
      throw new ConfigSyncRefusal(
        'CONFLICT',
        `${requested} is not a member; choose one of ${choice}`,
      )
    }

    // In these states, the gateway's companion (the process that installs the files) is working. `runsCanaries` says
    // that the companion has fetched its files, and so would get a trial push.
    const isUp = ({ state }: { state: string }) => ['ok', 'pending', 'rejected'].includes(state)
    const [chosen] = candidates.find(report => isUp(report) && report.runsCanaries)?.nodes ?? []
    if (chosen !== undefined) return chosen

    const reasons = candidates.map(
      group =>
        `${namesText(group.nodes)}: ${isUp(group) ? 'its companion has not fetched the files yet' : group.state}`,
    )
    throw new ConfigSyncRefusal(
      'CONFLICT',
      `a trial push needs a running nginx and companion (${reasons.join(', ')}). Start both on a gateway, or push without --canary`,
    )
  }
}
