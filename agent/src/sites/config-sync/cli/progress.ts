/**
 * Implements `config-sync status`, and lets `push` and `rollback` wait until every nginx runs the new configuration. A
 * configuration is identified by its log index, and each gateway reports the newest index that it has tried. A trial
 * push (`canary`) runs on one gateway first.
 *
 * On each gateway, the companion process applies the files and reports to the agent. A member shows that report in the
 * field `structure` of its `/status`. A gateway is `silent` if its agent does not respond. Edges that report the same
 * state are grouped into one `EdgesState`, with their names in `nodes`.
 */

import { CommandError, EXIT, failure, unsettled } from '../../../cli/command-error.ts'
import { type Context, formatTable, printResult } from '../../../cli/context.ts'
import { configSyncText } from '../../../cli/member-statuses.ts'
import { whyConfigSyncWaits } from '../../../host/config-sync.ts'
import { waitFor } from '../../../lib/os/wait.ts'
import { namesText } from '../../../lib/pure/format.ts'
import { activeLines } from '../../../types/gateways/progress-text.ts'
import { condition, EDGE_OFFLINE } from '../../../types/gateways/reasons.ts'
import { POLICIES } from '../../model/gateways/policies.ts'
import { type Finding, finding, type Obstacle } from '../../model/gateways/progress.ts'
import { type Verdict, verdictOn } from '../../model/gateways/verdict.ts'
import type { EdgesState, FleetStatus, TrialPush } from '../api-types.ts'
import type { GatewayReport } from '../revisions/gateways.ts'
import {
  callRevisionRoute,
  fetchFleetStatus,
  fetchMembers,
  type MemberStatus,
  requirePrefix,
} from './cluster.ts'

const POLL_MS = 200
const EDGE_POLL_MS = 500
const EDGE_ROWS_MAX = 20
const EDGE_NAMES_MAX = 5
/**
 * The reasons why a gateway does not run a configuration. `verdictOn` combines the reasons of all
 * gateways into a verdict: the overall result, and how long to keep waiting. `finding` builds one
 * such reason from its category (`obstacle`), a reason code and a text (`why`).
 */
const REJECTED = finding('refused', condition('config-invalid', 'nginx cannot run it'))
const STOPPED = finding('stopped', condition('nginx-stopped', 'nginx is stopped'))
const NOT_TRIED = finding('pending', condition('change-pending', 'not tried yet'))
const UNREACHABLE = finding('unreachable', condition('agent-down', NOT_TRIED.why))
const OFFLINE = finding('offline', EDGE_OFFLINE)
/** After one gateway has rejected a change, the others get this long to report their own result. */
const AFTER_REJECTION_MS = 3_000

interface GatewayStatuses {
  readonly members: readonly MemberStatus[]
  readonly edges: readonly EdgesState[]
}

/** Runs `config-sync status`. The exit status is 1 unless every nginx runs the newest files. */
export async function status(context: Context): Promise<void> {
  const waiting = context.installed && (await whyConfigSyncWaits())
  // A token that may read /status may lack the right to read the revisions.
  const [nodes, fleet] = await Promise.all([
    fetchMembers(context),
    fetchFleetStatus(context, true).catch(() => null),
  ])
  const edges = fleet?.edges ?? []
  printStatus(context, { members: nodes, edges }, waiting ? [waiting] : [], fleet?.canary)

  // This throws if config sync is off on every node.
  requirePrefix(nodes)
  const allCurrent = nodes.every(
    ({ status }) => status !== null && (status.structure?.state ?? 'ok') === 'ok',
  )
  const areEdgesCurrent = edges.every(({ state }) => state === 'ok' || state === 'silent')
  // The error has no message, because the table has already shown the reason.
  if (!allCurrent || !areEdgesCurrent || fleet?.canary?.state === 'running')
    throw new CommandError(EXIT.failed, '', null)
}

function printStatus(
  context: Context,
  { members, edges }: GatewayStatuses,
  lines: readonly string[],
  canary?: TrialPush | null,
): void {
  const nodes = members.map(({ id, status }) => ({ id, structure: status?.structure ?? null }))
  const rows = members.map(({ id, status, absence = '' }) => {
    if (status === null) return [id, 'silent', '', absence]
    const configSync = status.structure
    if (!configSync) return [id, 'off', '', '']
    const since = configSync.since === 0 ? '-' : new Date(configSync.since).toISOString()
    return [id, configSyncText(configSync), since, messageOf(configSync)]
  })

  const edgeRows = edges
    .slice(0, EDGE_ROWS_MAX)
    .map(group => [
      namesText(group.nodes, 0, 2),
      group.state === 'silent' ? group.state : configSyncText(group),
      '',
      messageOf(group),
    ])
  const others = edges.slice(EDGE_ROWS_MAX).flatMap(group => group.nodes)
  if (others.length > 0) edgeRows.push([namesText(others, 0, 2), 'see --json', '', ''])

  const table = formatTable([['node', 'config-sync', 'since', ''], ...rows, ...edgeRows])
  const json = { nodes, ...(edges.length > 0 && { edges }), ...(canary && { canary }) }
  const trial = canary ? [trialText(canary)] : []
  printResult(context, json, [...table.split('\n'), ...trial, ...lines])
}

function messageOf(report: Pick<GatewayReport, 'error' | 'warning'>): string {
  return [report.error, report.warning].filter(Boolean).join('\n').replaceAll('\n', '; ')
}

/** Describes the state of a trial push in one line. */
export function trialText({ node, state, author, reason, healthyForMs }: TrialPush): string {
  const texts = {
    running: `is running. The other gateways follow when it has been healthy for ${healthyForMs / 1000} s; "config-sync rollback" withdraws it`,
    promoted: 'was healthy, and went to all gateways',
    withdrawn: `was withdrawn, and no other gateway got it: ${reason}`,
  }
  return `the trial push by ${author} on ${node} ${texts[state]}`
}

/**
 * Waits for the trial push, and returns the status after its promotion.
 * @throws CommandError if the trial push is withdrawn
 */
export async function followTrial(context: Context, started: TrialPush): Promise<FleetStatus> {
  context.stderr.write(`${trialText(started)}. It continues even if this command ends\n`)
  const read = () => callRevisionRoute<FleetStatus>(context, 'status')
  const last = await waitFor({
    first: await read(),
    read,
    waitMs: ({ canary }) =>
      canary?.id === started.id && canary.state === 'running' ? Infinity : 0,
    pollMs: 2 * POLL_MS,
  })
  const { canary } = last
  if (canary?.id !== started.id) {
    const message =
      'the trial push has ended, and another change has followed; see "config-sync log"'
    throw unsettled(message)
  }
  if (canary.state === 'withdrawn') throw failure(trialText(canary))
  return last
}

interface ConfigWait {
  /** The log index of the configuration that the gateways must run. */
  readonly index: number
  readonly timeoutMs: number
  /** The gateway that runs this trial push must also reach the trial's index. */
  readonly canary?: TrialPush | null
  /**
   * Whether to ignore reports that were sent before the wait began. After a push without changes,
   * an old report already has the right index, but nginx may have stopped since that report.
   */
  readonly needsNewReports?: boolean
  /** Do not wait for members whose agent or companion is down. */
  readonly skipsAbsent?: boolean
}

/** Polls the members until each has a result for the index, or until the timeout. */
export async function awaitResults(
  context: Context,
  wait: ConfigWait,
): Promise<readonly MemberStatus[]> {
  const startedAt = performance.now()
  const read = () => fetchMembers(context)
  const limitAfterRejection = rejectionLimiter()
  return waitFor({
    first: await read(),
    read,
    waitMs(members, waitedMs) {
      const awaited = wait.skipsAbsent ? members.filter(hasWorkingCompanion) : members
      const verdict = configVerdict({ members: awaited, edges: [] }, wait)

      // `toldMs` is the age of the report, so a stale one is from before this wait began.
      const hasStaleReport = ({ status }: MemberStatus) =>
        (status?.structure?.toldMs ?? 0) > waitedMs
      const waitMs =
        wait.needsNewReports && members.some(hasStaleReport) ? wait.timeoutMs : verdict.waitMs
      return limitAfterRejection({ ...verdict, waitMs }, waitedMs)
    },
    pollMs: POLL_MS,
    startedAt,
  })
}

/** Like `awaitResults`, for the edges that respond. */
async function awaitEdges(context: Context, wait: ConfigWait): Promise<readonly EdgesState[]> {
  const read = async () => (await fetchFleetStatus(context, true))?.edges ?? []
  const limitAfterRejection = rejectionLimiter()
  return waitFor({
    first: await read(),
    read,
    waitMs: (edges, waitedMs) =>
      limitAfterRejection(configVerdict({ members: [], edges }, wait), waitedMs),
    pollMs: EDGE_POLL_MS,
  })
}

/**
 * Returns a function that tells how long to wait for a verdict. Once a gateway has rejected the
 * change, the wait ends after at most `AFTER_REJECTION_MS`.
 */
function rejectionLimiter(): (verdict: Verdict, waitedMs: number) => number {
  let limitMs = Infinity
  return (verdict, waitedMs) => {
    if (isRejected(verdict)) limitMs = Math.min(limitMs, waitedMs + AFTER_REJECTION_MS)
    return Math.min(limitMs, verdict.waitMs)
  }
}

/**
 * Waits for the edges, after `awaitResults` has waited for the members. Then prints the result of
 * each gateway.
 * @throws CommandError unless every nginx runs the configuration; offline edges do not count
 */
export async function reportResults(
  context: Context,
  members: readonly MemberStatus[],
  wait: ConfigWait & { readonly begunAt: number },
): Promise<void> {
  const { index, timeoutMs, begunAt } = wait
  const leftMs = isRejected(configVerdict({ members, edges: [] }, wait))
    ? 0
    : begunAt + timeoutMs - performance.now()
  const edges = await awaitEdges(context, { ...wait, timeoutMs: leftMs })
  const { result, total, behind, failures } = configVerdict({ members, edges }, wait)
  // These lines say "active on 7 of 9", and why the other gateways are behind.
  const lines = edges.length > 0 ? activeLines(total, behind) : []
  printStatus(context, { members, edges }, lines)
  if (result === 'active') return

  const namesWith = (...obstacles: readonly Obstacle[]): string => {
    const names = failures.flatMap(({ nodes, obstacle }) =>
      obstacles.includes(obstacle) ? nodes : [],
    )
    return namesText(names, 0, members.length + EDGE_NAMES_MAX)
  }
  // The exit status depends on the verdict's `result`.
  const error = (message: string) => new CommandError(EXIT[result], message, null)
  const configuration = `the configuration of index ${index}`

  const rejecting = namesWith('refused')
  if (rejecting) {
    throw error(
      `${rejecting}: nginx cannot run ${configuration}. Push a correction, or undo it with "config-sync rollback"`,
    )
  }
  const stopped = namesWith('stopped')
  if (stopped)
    throw error(`${stopped}: nginx is stopped; it will run ${configuration} when it is started`)
  const waiting = namesWith('pending', 'unreachable')
  if (waiting)
    throw error(`not all nodes run ${configuration} after ${timeoutMs / 1000} s: ${waiting}`)
  throw error(`no nginx runs ${configuration}: all edges are off`)
}

/**
 * Returns false if the member's companion has never reported (`none`), has stopped reporting
 * (`lost`), or cannot try new files (`blocked`).
 */
function hasWorkingCompanion({ status }: MemberStatus): boolean {
  return !['none', 'lost', 'blocked'].includes(status?.structure?.state ?? 'none')
}

function isRejected({ failures }: Verdict): boolean {
  return failures.some(({ obstacle }) => obstacle === 'refused')
}

/** Decides whether the configuration is active. Members without config sync do not count. */
function configVerdict({ members, edges }: GatewayStatuses, wait: ConfigWait): Verdict {
  const groups = [
    ...members.flatMap(({ id, status }) => {
      if (status !== null && !status.structure) return []
      const found = status?.structure ? findingFor([id], status.structure, wait) : UNREACHABLE
      return { nodes: [id], isEdge: false, found }
    }),
    ...edges.map(group => ({
      nodes: group.nodes,
      isEdge: true,
      found: group.state === 'silent' ? OFFLINE : findingFor(group.nodes, group, wait),
    })),
  ]

  const behind = groups.flatMap(({ found, ...gateways }) =>
    found ? { ...gateways, ...found } : [],
  )
  const total = groups.reduce((sum, { nodes }) => sum + nodes.length, 0)
  // The policy says for which reasons to keep waiting, and for how long.
  const policy = { ...POLICIES.configSync, timeoutMs: wait.timeoutMs }
  return verdictOn({ total, behind, hasEdges: edges.length > 0 }, policy)
}

/** Returns why these gateways do not run the awaited configuration, or null if they do. */
function findingFor(
  nodes: readonly string[],
  { state, tried }: Pick<EdgesState, 'state' | 'tried'>,
  { index, canary }: ConfigWait,
): Finding | null {
  const trialIndex = canary && nodes.includes(canary.node) ? canary.index : 0
  if ((tried ?? -1) < Math.max(index, trialIndex)) return NOT_TRIED
  // `blocked` means that something other than the files kept the gateway from trying them.
  if (state === 'rejected' || state === 'blocked') return REJECTED
  if (state === 'stopped') return STOPPED
  return state === 'ok' ? null : NOT_TRIED
}
