/**
 * Defines how an agent asks the other gateways which version of the config sync files their nginx runs. `gateways.ts`
 * sends these queries.
 *
 * A Raft member is asked over HTTP: the report is in the field `structure` (config sync's original name) of its
 * `/status`. An edge, a gateway that is not a member, is asked with a message of the type `config-sync`.
 * `platform/gather` calls the definition of such a query a topic. Edges are trusted less than members, so an edge's
 * report never causes a stored push to be undone.
 */
import { z } from 'zod'
import { requireFleet } from '../../../platform/gather/members.ts'
import type { GatewayRequest, Outcome, Topic } from '../../../platform/gather/topic.ts'
import {
  CONFIG_SYNC_STATES,
  type ConfigSyncStatus,
} from '../../../types/gateways/config-sync-status.ts'
import { edgeState } from '../api-types.ts'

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

/** Defines the query of all gateways. @param own returns this gateway's report */
export function configSyncTopic(own: () => GatewayReport): Topic<null, GatewayReport> {
  return {
    own,
    members: { request: () => REPORT_REQUEST },
    // The query has no parameters, so `question` is null. `value` validates an edge's response.
    edges: { name: 'config-sync', timeoutMs: TIMEOUT_MS, question: () => null, value: edgeStateOf },
  }
}

/**
 * Returns a gateway's report, or the state `silent` if it did not respond.
 * @param outcome null if there is no such gateway
 */
export function reportOf(outcome: Outcome<GatewayReport> | null): GatewayReport {
  // `silence` says why the gateway has sent no report, and is null if it has sent one.
  if (outcome?.silence === null) return outcome.value
  const { status = null, detail } = outcome?.silence ?? {}
  return emptyReport(
    'silent',
    status === null ? null : `its agent answers /status with ${status}: ${detail}`,
  )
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
