/**
 * The topic `config-sync`: which configuration each nginx runs. Reports from edges are
 * informational only, and never undo a push.
 */
import { z } from 'zod'
import type { GatewayRequest, Outcome, Topic } from '../../../platform/gather/topic.ts'
import { edgeState } from '../api-types.ts'
import { CONFIG_SYNC_STATES, type ConfigSyncStatus } from '../status.ts'

const TIMEOUT_MS = 2_000
const ERROR_CHARS_MAX = 400

/** An agent's report about its companion. */
export interface GatewayReport extends Pick<ConfigSyncStatus, 'index' | 'tried' | 'error'> {
  /** A state of config sync, `off` or `silent`. */
  readonly state: string
  /** Omitted in the topic responses of edges, so that equal responses can be merged. */
  readonly toldMs?: ConfigSyncStatus['toldMs']
  /** Missing if the agent or the companion is too old for trial pushes. */
  readonly runsCanaries?: boolean
}

export const REPORT_REQUEST: GatewayRequest<GatewayReport> = {
  path: '/status',
  timeoutMs: TIMEOUT_MS,
  parse: reportInStatus,
  parseOfEdge(json) {
    const report = reportInStatus(json)
    return { ...edgeStateOf(report), toldMs: Number(report.toldMs) || 0 }
  },
}

export function configSyncTopic(own: () => GatewayReport): Topic<null, GatewayReport> {
  return {
    own,
    members: { request: () => REPORT_REQUEST },
    edges: { name: 'config-sync', timeoutMs: TIMEOUT_MS, question: () => null, value: edgeStateOf },
  }
}

/** @param outcome null if there is no such gateway */
export function reportOf(outcome: Outcome<GatewayReport> | null): GatewayReport {
  if (outcome?.silence === null) return outcome.value
  const status = outcome?.silence.status ?? null
  return without('silent', status === null ? null : `its agent answers /status with ${status}`)
}

function reportInStatus(json: unknown): GatewayReport {
  return (json as { structure?: GatewayReport }).structure ?? without('off')
}

/**
 * Validates an edge's report and shortens its error, because 1,000 edges may each have a different
 * one.
 */
function edgeStateOf(json: unknown): z.infer<typeof edgeState> {
  const { state, index, tried, error, runsCanaries = false } = json as ConfigSyncStatus
  const short = error?.replace(/\p{Cc}+/gu, '; ').slice(0, ERROR_CHARS_MAX) ?? null
  const report = { state: z.enum(CONFIG_SYNC_STATES).parse(state), index, tried, runsCanaries }
  return edgeState.parse({ ...report, error: short })
}

function without(state: string, error: string | null = null): GatewayReport {
  return { state, error, index: null, tried: null, toldMs: null }
}
