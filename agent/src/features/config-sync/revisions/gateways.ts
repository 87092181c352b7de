/** Asks the members which configuration their nginx runs. */

import { askAll, askOne, type Members, type Survey } from '../../../platform/members.ts'
import type { ConfigSyncStatus } from '../status.ts'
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
}

/** `secret` is a client's token. Only agents that do not authenticate each other ask for it. */
export class Gateways {
  readonly #options: GatewaysOptions

  constructor(options: GatewaysOptions) {
    this.#options = options
  }

  async report(id: string, secret: string | null): Promise<GatewayReport> {
    const member = this.#member(id)
    return member ? askOne(this.#options, member, this.#survey(secret)) : without('silent')
  }

  async reports(secret: string | null): Promise<(GatewayReport & { readonly id: string })[]> {
    const reports = await askAll(this.#options, this.#survey(secret))
    return reports.map(({ member, value }) => ({ ...value, id: member.id }))
  }

  /** @throws ConfigSyncRefusal unless the wanted gateway, or any, can run a trial push */
  async chooseForTrial(wanted: string | undefined, secret: string | null): Promise<string> {
    const all = await this.reports(secret)
    const named = all.filter(({ id }) => wanted === undefined || id === wanted)
    if (named.length === 0) {
      const members = all.map(({ id }) => id).join(', ')
      throw new ConfigSyncRefusal('CONFLICT', `${wanted} is not a member; choose one of ${members}`)
    }
    const isUp = ({ state }: GatewayReport) => ['ok', 'pending', 'rejected'].includes(state)
    const chosen = named.find(report => isUp(report) && report.runsCanaries)
    if (chosen !== undefined) return chosen.id
    const reasons = named.map(
      each => `${each.id}: ${isUp(each) ? 'older than version 1.1' : each.state}`,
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
