/** Asks the gateways which configuration their nginx runs. */

import { TOO_OLD_FOR } from '../../../legacy/model/upgrade-messages.ts'
import { namesText } from '../../../model/gateways/progress-text.ts'
import type { Gather } from '../../../platform/gather/gather.ts'
import type { Query, Role } from '../../../platform/gather/topic.ts'
import { configSyncTopic, type GatewayReport, REPORT_REQUEST, reportOf } from './gateway-report.ts'
import { ConfigSyncRefusal } from './requests.ts'

export interface GatewaysOptions {
  readonly gather: Gather
  readonly ownReport: () => GatewayReport
}

/** Gateways with the same report. */
type Reported = GatewayReport & { readonly role: Role; readonly nodes: readonly string[] }

/**
 * The `token` parameters are the client's token. Only agents that do not authenticate each other
 * require it.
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

  async reports(token: string | null, withEdges = true): Promise<Reported[]> {
    const { responses } = await this.#query(null, { token, withEdges })
    return responses.map(each => ({ ...reportOf(each), role: each.role, nodes: each.nodes }))
  }

  /**
   * @throws ConfigSyncRefusal if the wanted gateway cannot run a trial push or, if none is named,
   * no gateway can
   */
  async chooseForTrial(wanted: string | undefined, token: string | null): Promise<string> {
    // Members are preferred, because the chosen gateway's report decides whether all gateways get
    // the push.
    const all = await this.reports(token)
    const named = all
      .map(each => ({ ...each, nodes: each.nodes.filter(id => id === (wanted ?? id)) }))
      .filter(({ nodes }) => nodes.length > 0)
    if (named.length === 0) {
      const choices = all.flatMap(({ role, nodes }) => (role === 'member' ? nodes : 'or an edge'))
      const choice = [...new Set(choices)].join(', ')
      throw new ConfigSyncRefusal('CONFLICT', `${wanted} is not a member; choose one of ${choice}`)
    }
    const isUp = ({ state }: { state: string }) => ['ok', 'pending', 'rejected'].includes(state)
    const [chosen] = named.find(report => isUp(report) && report.runsCanaries)?.nodes ?? []
    if (chosen !== undefined) return chosen
    const reasons = named.map(
      each => `${namesText(each.nodes)}: ${isUp(each) ? TOO_OLD_FOR.revisionReport : each.state}`,
    )
    throw new ConfigSyncRefusal(
      'CONFLICT',
      `a trial push needs a running nginx and companion (${reasons.join(', ')}). Start both on a gateway, or push without --canary`,
    )
  }
}
