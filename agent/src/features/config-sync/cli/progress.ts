/** `config-sync status`, and waiting for the gateways. */

import { setTimeout as sleep } from 'node:timers/promises'
import { CommandError, EXIT, failure } from '../../../cli/command-error.ts'
import { type Context, formatTable, printResult } from '../../../cli/context.ts'
import {
  activeLines,
  countNodes,
  EDGE_IS_OFF,
  namesText,
} from '../../../model/gateways/progress-text.ts'
import { configSyncText } from '../../cluster/commands.ts'
import type { EdgesState, FleetStatus, TrialPush } from '../api-types.ts'
import { printable } from '../revisions/files.ts'
import type { MemberStatus } from './cluster.ts'
import { fetchFleetStatus, fetchMembers, requirePrefix, requireRevisions } from './cluster.ts'

const POLL_MS = 200
const EDGE_POLL_MS = 500
const EDGE_ROWS_MAX = 20
const EDGE_NAMES_MAX = 5
const WHY_NOT = {
  rejected: 'nginx cannot run it',
  stopped: 'nginx is stopped',
  waiting: 'not tried yet',
  off: EDGE_IS_OFF,
}
/** After one gateway has rejected a change, the others get this long for their own result. */
const AFTER_REJECTION_MS = 3_000

/** `off`: an edge that does not answer. It is named, but nothing waits for it. */
type Result = 'running' | 'rejected' | 'stopped' | 'waiting' | 'off'

interface Results {
  readonly members: readonly MemberStatus[]
  readonly edges: readonly EdgesState[]
}

export async function status(context: Context): Promise<void> {
  // A token that may read /status may lack the right to read the revisions.
  const [nodes, history] = await Promise.all([
    fetchMembers(context),
    fetchFleetStatus(context, true).catch(() => null),
  ])
  const edges = history?.edges ?? []
  printStatus(context, { members: nodes, edges }, { canary: history?.canary })
  requirePrefix(nodes)
  const allCurrent = nodes.every(
    ({ status }) => status !== null && (status.structure?.state ?? 'ok') === 'ok',
  )
  const areEdgesCurrent = edges.every(({ state }) => state === 'ok' || state === 'silent')
  // The table has already shown the reason.
  if (!allCurrent || !areEdgesCurrent || history?.canary?.state === 'running')
    throw new CommandError(EXIT.failed, '', null)
}

function printStatus(
  context: Context,
  { members, edges }: Results,
  {
    canary,
    lines = [],
  }: { readonly canary?: TrialPush | null | undefined; readonly lines?: string[] },
): void {
  const nodes = members.map(({ id, status }) => ({ id, structure: status?.structure ?? null }))
  const rows = members.map(({ id, status }) => {
    if (status === null) return [id, 'silent', '', '']
    const configSync = status.structure
    if (!configSync) return [id, 'off', '', '']
    const since = configSync.since === 0 ? '-' : new Date(configSync.since).toISOString()
    const message = (configSync.error ?? configSync.warning ?? '').replaceAll('\n', '; ')
    return [id, configSyncText(configSync), since, message]
  })
  const edgeRows = edges
    .slice(0, EDGE_ROWS_MAX)
    .map(each => [
      namesText(each.nodes, 0, 2),
      each.state === 'silent' ? each.state : configSyncText(each),
      '',
      each.error ?? '',
    ])
  const others = edges.slice(EDGE_ROWS_MAX).flatMap(each => each.nodes)
  if (others.length > 0) edgeRows.push([namesText(others, 0, 2), 'see --json', '', ''])
  const table = formatTable([['node', 'config-sync', 'since', ''], ...rows, ...edgeRows])
  const json = { nodes, ...(edges.length > 0 && { edges }), ...(canary && { canary }) }
  printResult(context, json, [table, ...(canary ? [trialText(canary)] : []), ...lines].join('\n'))
}

export function trialText({ node, state, author, reason, healthyForMs }: TrialPush): string {
  const texts = {
    running: `is running. The other gateways follow when it has been healthy for ${healthyForMs / 1000} s; "config-sync rollback" withdraws it`,
    promoted: 'was healthy, and went to all gateways',
    withdrawn: `was withdrawn, and no other gateway got it: ${reason}`,
  }
  return printable(`the trial push by ${author} on ${node} ${texts[state]}`)
}

/** Returns the state after its promotion. @throws CommandError if it is withdrawn */
export async function followTrial(context: Context, started: TrialPush): Promise<FleetStatus> {
  context.stderr.write(`${trialText(started)}. It goes on if this command ends\n`)
  for (;;) {
    const status = await requireRevisions<FleetStatus>(context, 'status')
    const { canary } = status
    if (canary?.id !== started.id) {
      const message =
        'the trial push has ended, and another change has followed; see "config-sync log"'
      throw new CommandError(EXIT.unsettled, message, null)
    }
    if (canary.state === 'withdrawn') throw failure(trialText(canary))
    if (canary.state === 'promoted') return status
    await sleep(2 * POLL_MS)
  }
}

interface Wait {
  readonly index: number
  readonly timeoutMs: number
  /** Its gateway has to reach its index too. */
  readonly canary?: TrialPush | null
  /** Ignores older reports. Needed if nothing was changed: nginx may have stopped since the last one. */
  readonly needsNewReports?: boolean
  /** Does not wait for members whose agent or companion is down. */
  readonly skipsAbsent?: boolean
}

/** Returns the members when each has a result for the index, or the time is over. */
export async function awaitResults(context: Context, wait: Wait): Promise<readonly MemberStatus[]> {
  const begun = performance.now()
  let deadline = begun + wait.timeoutMs
  for (;;) {
    const members = await fetchMembers(context)
    const now = performance.now()
    const awaited = wait.skipsAbsent ? members.filter(isPresent) : members
    const results = awaited.map(member => resultOf(member, wait))
    const isOld = ({ status }: MemberStatus) => (status?.structure?.toldMs ?? 0) > now - begun
    const isComplete =
      !results.includes('waiting') && !(wait.needsNewReports && members.some(isOld))
    if (isComplete || now > deadline) return members
    if (results.includes('rejected')) deadline = Math.min(deadline, now + AFTER_REJECTION_MS)
    await sleep(POLL_MS)
  }
}

/** Like `awaitResults`, for the edges that answer. */
async function awaitEdges(
  context: Context,
  wait: Wait,
  untilMs: number,
): Promise<readonly EdgesState[]> {
  let deadline = untilMs
  for (; ; await sleep(EDGE_POLL_MS)) {
    const edges = (await fetchFleetStatus(context, true))?.edges ?? []
    const results = edges.map(each => edgeResultOf(each, wait))
    const now = performance.now()
    if (!results.includes('waiting') || now > deadline) return edges
    if (results.includes('rejected')) deadline = Math.min(deadline, now + AFTER_REJECTION_MS)
  }
}

/**
 * Waits for the edges too, and prints what has happened where.
 * @throws CommandError unless every nginx runs the index, except on edges that are off
 */
export async function reportResults(
  context: Context,
  members: readonly MemberStatus[],
  wait: Wait & { readonly begunAt: number },
): Promise<void> {
  const { index, timeoutMs, begunAt } = wait
  const isRejected = members.some(member => resultOf(member, wait) === 'rejected')
  const edges = await awaitEdges(context, wait, isRejected ? 0 : begunAt + timeoutMs)
  const all = [
    ...members.map(member => ({ nodes: [member.id], result: resultOf(member, wait) })),
    ...edges.map(each => ({ nodes: each.nodes, result: edgeResultOf(each, wait) })),
  ]
  const total = all.reduce((sum, { nodes, result }) => sum + (result ? nodes.length : 0), 0)
  const lacks = all.flatMap(({ nodes, result }) =>
    result === null || result === 'running' ? [] : { nodes, why: WHY_NOT[result] },
  )
  printStatus(
    context,
    { members, edges },
    { lines: edges.length > 0 ? activeLines(total, lacks) : [] },
  )
  const [rejecting, stopped, waiting] = ['rejected', 'stopped', 'waiting'].map(wanted => {
    const names = all.flatMap(({ nodes, result }) => (result === wanted ? nodes : []))
    return namesText(names, 0, members.length + EDGE_NAMES_MAX)
  })
  const configuration = `the configuration of index ${index}`
  if (rejecting) {
    throw failure(
      `${rejecting}: nginx cannot run ${configuration}. Push a correction, or undo it with "config-sync rollback"`,
    )
  }
  if (stopped)
    throw failure(`${stopped}: nginx is stopped; it will run ${configuration} when it is started`)
  if (waiting) {
    const message = `not all nodes run ${configuration} after ${timeoutMs / 1000} s: ${waiting}`
    throw new CommandError(EXIT.unsettled, message, null)
  }
  if (total > 0 && countNodes(lacks) === total)
    throw new CommandError(
      EXIT.unsettled,
      `no nginx runs ${configuration}: all edges are off`,
      null,
    )
}

function isPresent({ status }: MemberStatus): boolean {
  return !['none', 'lost', 'blocked'].includes(status?.structure?.state ?? 'none')
}

/** Null if config sync is off on this member. */
function resultOf({ id, status }: MemberStatus, wait: Wait): Result | null {
  if (status === null) return 'waiting'
  return status.structure ? resultAt([id], status.structure, wait) : null
}

function edgeResultOf(edges: EdgesState, wait: Wait): Result {
  return edges.state === 'silent' ? 'off' : resultAt(edges.nodes, edges, wait)
}

function resultAt(
  nodes: readonly string[],
  { state, tried }: Pick<EdgesState, 'state' | 'tried'>,
  { index, canary }: Wait,
): Result {
  const ownIndex = canary && nodes.includes(canary.node) ? canary.index : 0
  if ((tried ?? -1) < Math.max(index, ownIndex)) return 'waiting'
  if (state === 'rejected' || state === 'blocked') return 'rejected'
  return state === 'ok' ? 'running' : state === 'stopped' ? state : 'waiting'
}
