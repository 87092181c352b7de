/**
 * Asks the gateways which version of the config sync files their nginx runs, for `config-sync status`. It also chooses
 * the gateway for a trial push: a push that one gateway runs before all others.
 */

import { z } from 'zod'
import { namesText } from '../../../lib/pure/format.ts'
import type { Gather } from '../../../platform/gather/gather.ts'
import { requireFleet } from '../../../platform/gather/members.ts'
import type { GatewayRequest, Outcome, Query, Role } from '../../../platform/gather/topic.ts'
import {
  CONFIG_SYNC_STATES,
  type ConfigSyncStatus,
} from '../../../types/gateways/config-sync-status.ts'
import { edgeState } from '../api-types.ts'
import { conflict } from './requests.ts'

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
    this.#query = options.gather.topic({
      own: options.ownReport,
      members: { request: () => REPORT_REQUEST },
      // The query has no parameters, so `question` is null. `value` validates an edge's response.
      edges: {
        name: 'config-sync',
        timeoutMs: TIMEOUT_MS,
        question: () => null,
        value: edgeStateOf,
      },
    })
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
    // The chosen gateway's report decides whether all gateways get the push, so a Raft member is preferred to an edge,
    // which is trusted less. `reports` lists the members first, and the first suitable gateway is chosen.
    const groups = await this.reports(token)
    const candidates = groups
      .map(group => ({ ...group, nodes: group.nodes.filter(id => id === (requested ?? id)) }))
      .filter(({ nodes }) => nodes.length > 0)
    if (candidates.length === 0) {
      const choices = groups.flatMap(({ role, nodes }) =>
        role === 'member' ? nodes : 'or an edge',
      )
      const choice = [...new Set(choices)].join(', ')
      throw conflict(`${requested} is not a member; choose one of ${choice}`)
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
    throw conflict(
      `a trial push needs a running nginx and companion (${reasons.join(', ')}). Start both on a gateway, or push without --canary`,
    )
  }
}

// A member is asked over HTTP: its report is the field `structure` of its `/status`. An edge is asked with a message. Edges
// are trusted less than members, so an edge's report never causes a stored push to be undone.

const TIMEOUT_MS = 2_000
const ERROR_CHARS_MAX = 400

/** What a gateway's agent knows from its companion, the process that installs the files. */
export interface GatewayReport extends Pick<ConfigSyncStatus, 'index' | 'tried' | 'error'> {
  /**
   * The state that the companion reports, such as `ok`; or `off` if config sync is off, or `silent`
   * if the agent does not respond.
   */
  readonly state: string
  readonly warning?: string | null | undefined
  /**
   * The age of the companion's report in ms. When all edges are queried, they omit the age, so that
   * otherwise equal responses can be merged.
   */
  readonly toldMs?: ConfigSyncStatus['toldMs']
  /**
   * Whether the gateway can run a trial push, which one gateway runs before all others. Missing
   * until the companion has fetched its files.
   */
  readonly runsCanaries?: boolean
}

/** Fetches the report of one gateway from its `/status`. */
export const REPORT_REQUEST: GatewayRequest<GatewayReport> = {
  path: '/status',
  timeoutMs: TIMEOUT_MS,
  parse: reportInStatus,
  parseOfEdge(json) {
    const report = reportInStatus(json)
    return { ...edgeStateOf(report), toldMs: Number(report.toldMs) || 0 }
  },
}

/**
 * Returns a gateway's report, or the state `silent` if it did not respond.
 * @param outcome null if there is no such gateway
 */
export function reportOf(outcome: Outcome<GatewayReport> | null): GatewayReport {
  // `silence` says why the gateway has sent no report, and is null if it has sent one.
  if (outcome?.silence === null) return outcome.value
  const { status = null, detail } = outcome?.silence ?? {}
  const error = status === null ? null : `its agent answers /status with ${status}: ${detail}`
  return emptyReport('silent', error)
}

function reportInStatus(json: unknown): GatewayReport {
  return (requireFleet(json) as { structure?: GatewayReport }).structure ?? emptyReport('off')
}

/**
 * Validates an edge's report and shortens its error message. Up to 1,000 edges may each send a
 * different message, and the combined response must stay small.
 */
function edgeStateOf(json: unknown): z.infer<typeof edgeState> {
  const { state, index, tried, error, warning, runsCanaries = false } = json as ConfigSyncStatus
  const short = (text: string) => text.replace(/\p{Cc}+/gu, '; ').slice(0, ERROR_CHARS_MAX)
  const report = { state: z.enum(CONFIG_SYNC_STATES).parse(state), index, tried, runsCanaries }
  const messages = {
    error: error ? short(error) : null,
    ...(warning && { warning: short(warning) }),
  }
  return edgeState.parse({ ...report, ...messages })
}

function emptyReport(state: string, error: string | null = null): GatewayReport {
  return { state, error, index: null, tried: null, toldMs: null }
}
