/**
 * In a cluster with edges, a command that has changed rules ends with "in force on 998 of 1,000". As with members, a gateway that
 * does not answer is only named, and one that answers and lacks the change fails the command. So does a change that is in force nowhere.
 */

import { setTimeout as pause } from 'node:timers/promises'
import { type Report, reportChange } from '../../cli/changes.ts'
import { CommandError, EXIT } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { messageOf } from '../../lib/error-message.ts'
import {
  activeLines,
  countNodes,
  EDGE_IS_OFF,
  groupByReason,
  type NodesBehind,
} from '../../model/gateways/progress-text.ts'
import {
  type EdgeRules,
  type FleetRules,
  type GatewayReport,
  WITH_EDGES_PATH,
} from '../../model/gateways/report.ts'
import {
  allGateways,
  hasApplied,
  NOT_RELOADED,
  obstacleOf,
  STOPPED,
} from '../../model/gateways/state.ts'
import { membersFor, type RuleVersion } from '../../model/rules/groups.ts'
import { causeOf, isLate, isWorthWaiting, type Mode, PROBLEM_MS, waitMsOf } from './in-force.ts'

export interface Change {
  /** of its rules, before and after: only the gateways of their groups count */
  readonly versions: readonly RuleVersion[]
  /** Only these gateways count. */
  readonly nodes?: ReadonlySet<string> | undefined
  readonly needsReload?: boolean | undefined
  /** Who fails the command by not answering. */
  readonly needs?: 'members' | 'all' | undefined
  readonly mode?: Mode | undefined
}

interface Lag extends NodesBehind {
  /** It answers, and its nginx runs. */
  readonly isFailure: boolean
  readonly isWorthWaiting: boolean
}

export interface Tally {
  readonly total: number
  readonly lags: readonly Lag[]
}

/** The field `inForce` of `--json`. */
interface Count {
  readonly count: number
  readonly of: number
  readonly lacking: readonly Pick<NodesBehind, 'nodes' | 'why'>[]
}

export interface Counting extends Context {
  readonly onCount?: (count: Count) => void
}

const POLL_MS = 150
const SLOW_MS = 1_000
const RELOAD_MS = 30_000
const ONLY_STORES = 'it only stores rules, because no site there uses them'
const LOG_IS_LATE = 'it has not received the change; see "raft-nginx status"'

/** Reports a change, and then confirms it. `--json` prints one object, so that waits for the count, also if the command fails. */
export async function reportAndConfirm(
  context: Context,
  report: Report,
  confirm: (context: Counting) => Promise<void>,
): Promise<void> {
  if (!context.json) {
    reportChange(context, report)
    return confirm(context)
  }
  let { json } = report
  const onCount = (inForce: Count): void => {
    json = { ...json, inForce }
  }
  try {
    await confirm({ ...context, onCount })
  } finally {
    reportChange(context, { ...report, ...(json && { json }) })
  }
}

/**
 * Says where the change is in force, when no gateway is about to get it.
 * @param check a last one, before it says that all is well
 * @throws CommandError if a gateway that answers lacks the change, or none has it
 */
export async function confirmEverywhere(
  context: Pick<Counting, 'client' | 'json' | 'stdout' | 'onCount'>,
  change: Change,
  check?: () => Promise<void>,
): Promise<void> {
  const tally = await awaitTally(context, change).catch(messageOf)
  if (typeof tally === 'string') {
    const problem = `stored, but the edges cannot be asked: ${tally}`
    throw new CommandError(EXIT.unsettled, problem, null)
  }
  const { total, lags } = tally
  const lines = activeLines(total, lags)
  const lacking = groupByReason(lags).map(({ nodes, why }) => ({ nodes, why }))
  context.onCount?.({ count: total - countNodes(lags), of: total, lacking })
  if (hasFailed(tally))
    throw new CommandError(EXIT.unsettled, `stored, but only ${lines.join('\n')}`, null)
  await check?.()
  if (!context.json && total > 0) context.stdout.write(`${lines.join('\n')}\n`)
}

export function hasFailed({ total, lags }: Tally): boolean {
  // A gateway that only stores rules has done all that it can.
  const isNowhere = total > 0 && countNodes(lags.filter(({ why }) => why !== ONLY_STORES)) === total
  return isNowhere || lags.some(({ isFailure }) => isFailure)
}

export async function awaitTally(context: Pick<Context, 'client'>, change: Change): Promise<Tally> {
  const waitMs = Math.max(waitMsOf(context, change.mode), change.needsReload ? RELOAD_MS : 0)
  const startedAt = performance.now()
  const read = () => context.client.get<FleetRules>(WITH_EDGES_PATH)
  let fleet = await read()
  // Later writes of others do not count.
  const { index } = fleet
  const arrived = new Set<string>()
  // Some edges have used up their time, so they may be busy and not off.
  let deservesRetry = performance.now() - startedAt > SLOW_MS
  for (;;) {
    const waitedMs = performance.now() - startedAt
    const tally = tallyOf({ ...fleet, index }, change, waitedMs, arrived)
    const waits = tally.lags.some(lag => lag.isWorthWaiting || deservesRetry)
    if (waitedMs >= waitMs || !waits) return tally
    deservesRetry = false
    await pause(POLL_MS)
    fleet = await read().catch(() => fleet)
  }
}

/**
 * Those that fail the command come first.
 * @param arrived gateways that had the change at an earlier look, and may be silent now; those that have it now are added
 */
export function tallyOf(
  fleet: FleetRules,
  change: Change,
  waitedMs: number,
  arrived = new Set<string>(),
): Tally {
  const concerned = membersFor(allGateways(fleet), change.versions)
    .map(each => ({ ...each, nodes: each.nodes.filter(node => change.nodes?.has(node) ?? true) }))
    .filter(({ nodes, rules }) => nodes.length > 0 && rules?.hasNginx !== false)
  const lags = concerned.flatMap(each => {
    const lag = lagOf(each, { ...change, index: fleet.index }, waitedMs)
    const nodes = each.nodes.filter(node => !arrived.has(node))
    if (lag === null) for (const node of nodes) arrived.add(node)
    return lag === null || nodes.length === 0 ? [] : { nodes, ...lag }
  })
  return {
    total: concerned.reduce((sum, { nodes }) => sum + nodes.length, 0),
    lags: lags.sort((a, b) => Number(b.isFailure) - Number(a.isFailure)),
  }
}

function lagOf(
  { rules, failure }: EdgeRules,
  { index, mode, needsReload, needs }: Change & { readonly index: number },
  waitedMs: number,
): Omit<Lag, 'nodes'> | null {
  const excused = (why: string) => ({ why, isFailure: false, isWorthWaiting: false })
  if (rules === null) return { ...excused(failure), isFailure: isNeeded(needs, failure) }
  if (!rules.isExpected) return excused(rules.waiting === STOPPED ? STOPPED : ONLY_STORES)
  if (isLate(rules, index, mode)) {
    const why = (rules.latest ?? 0) < index ? LOG_IS_LATE : causeOf(rules, waitedMs)
    return { why, isFailure: true, isWorthWaiting: isWorthWaiting(rules, waitedMs) }
  }
  if (!hasApplied(rules, index) && rules.fitted === undefined) return excused(STOPPED)
  if (!needsReload || (rules.reloaded ?? 0) >= index) return null
  const why = obstacleOf(rules) || NOT_RELOADED
  return { why, isFailure: true, isWorthWaiting: waitedMs < PROBLEM_MS || isCompiling(rules) }
}

/** @param failure why a gateway does not answer */
function isNeeded(needs: Change['needs'], failure: string): boolean {
  return needs === 'all' || (needs === 'members' && failure !== EDGE_IS_OFF)
}

function isCompiling({ compiler, problem }: GatewayReport): boolean {
  return compiler === 'running' && problem === ''
}
