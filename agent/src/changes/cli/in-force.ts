/**
 * After a change, a command waits until it is in force. With shared memory that takes milliseconds, or seconds for an import. An
 * nginx without gets it by a reload.
 */

import { setTimeout as pause } from 'node:timers/promises'
import { CommandError, EXIT } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { messageOf } from '../../lib/error-message.ts'
import {
  type FleetRules,
  GATEWAYS_PATH,
  type GatewayReport,
  type MemberRules,
} from '../../model/gateways/report.ts'
import { hasApplied, MANUAL_RELOAD, obstacleOf } from '../../model/gateways/state.ts'
import type { RuleList } from '../../model/rules/api-types.ts'
import { membersFor, type RuleVersion } from '../../model/rules/groups.ts'

const POLL_MS = 50
/** A compiler may be restarting, and a problem may be that of an earlier attempt. */
export const PROBLEM_MS = 3_000
/** A member that hangs delays each command by this time. */
const QUICK_MS = 400
const IMPORT_MS = 120_000

const NOT_IN_MEMORY = "not in nginx's memory"
const FULL_REMEDY = 'remove rules, or render with a larger --edge-reads'
const NO_NGINX = 'it has none, since server.socket is not set'
const NO_SITES = 'no site includes rules.conf or pool.conf, and rules.reload is manual'

export type Mode = 'own' | 'import' | 'written'

export interface Arrival {
  /** of the agent that was asked; null if it is older than version 1.2 */
  readonly own: GatewayReport | null
  /** one line for each gateway that should have the change, and lacks it */
  readonly lacking: readonly string[]
  /** about other members, which do not fail the command */
  readonly warnings: readonly string[]
  /** The cluster has edges, so nothing was waited for: `confirmEverywhere` does that. */
  readonly hasEdges?: true
}

/**
 * Waits, for the client's timeout at most, until the gateways run the stored rules.
 * @param mode `own`: only that of the agent that is asked. `import`: they may take longer. `written`: only the last change
 * counts, so it is no failure if a full memory lacks other rules
 * @param versions of the changed rules: only the gateways of their groups count
 */
export async function awaitReloads(
  context: Context,
  mode?: Mode,
  versions: readonly RuleVersion[] = [],
): Promise<Arrival> {
  const startedAt = performance.now()
  const timeoutMs = waitMsOf(context, mode)
  const first = await readGateways(context, mode, mode === 'import' ? undefined : QUICK_MS)
  if (first === null) return { own: null, lacking: [], warnings: [] }
  if (first.hasEdges && mode !== 'own') return leftToTally(first, mode, versions)
  for (let fleet = first; ; ) {
    const waitedMs = performance.now() - startedAt
    const members = membersFor(fleet.gateways, versions).filter(
      ({ node }) => mode !== 'own' || node === first.node,
    )
    const late = members.flatMap(({ node, rules }) =>
      rules !== null && isLate(rules, first.index, mode) ? { node, rules } : [],
    )
    const isOver = waitedMs >= timeoutMs
    if (isOver || !late.some(({ rules }) => isWorthWaiting(rules, waitedMs))) {
      return {
        own: members.find(({ node }) => node === first.node)?.rules ?? null,
        lacking: late.map(({ node, rules }) => `${node}: ${causeOf(rules, waitedMs)}`),
        warnings: [
          ...members.filter(({ node }) => node !== first.node).flatMap(warningOf),
          ...(mode === undefined ? rolloutWarnings(fleet) : []),
        ],
      }
    }
    await pause(POLL_MS)
    // The rules are stored, so a request that fails now must not make the command say otherwise.
    fleet = (await readGateways(context, mode).catch(() => null)) ?? fleet
  }
}

function leftToTally(
  fleet: FleetRules,
  mode: Mode | undefined,
  versions: readonly RuleVersion[],
): Arrival {
  const own = membersFor(fleet.gateways, versions).find(({ node }) => node === fleet.node)
  const warnings = mode === undefined ? rolloutWarnings(fleet) : []
  return { own: own?.rules ?? null, lacking: [], warnings, hasEdges: true }
}

export function waitMsOf({ client }: Pick<Context, 'client'>, mode: Mode | undefined): number {
  return Math.max(client.timeoutMs, mode === 'import' ? IMPORT_MS : 0)
}

/** For an agent that has stopped answering right after the write. */
export function unknownArrival(error: unknown): Arrival {
  return {
    own: null,
    lacking: [],
    warnings: [`stored, but the gateways cannot be asked: ${messageOf(error)}`],
  }
}

/** Null: the agent is older than version 1.2. @param timeoutMs for the other members with memory, which are then left out */
async function readGateways(
  { client }: Context,
  mode: Mode | undefined,
  timeoutMs = client.timeoutMs,
): Promise<FleetRules | null> {
  const [fleet, all] = await Promise.all([
    client.get<FleetRules>(`${GATEWAYS_PATH}?only=without-memory`).catch((error: unknown) => {
      if (error instanceof CommandError && error.status === 404) return null
      throw error
    }),
    mode === 'own'
      ? null
      : client
          .with({ timeoutMs })
          .get<FleetRules>(GATEWAYS_PATH)
          .catch(() => null),
  ])
  const others = (all?.gateways ?? []).filter(
    ({ node, rules }) => rules?.hasMemory && !fleet?.gateways.some(known => known.node === node),
  )
  return fleet && { ...fleet, gateways: [...fleet.gateways, ...others] }
}

/** With memory, `inForce` is null while nginx is not running. */
export function isLate(rules: GatewayReport, index: number, mode?: Mode): boolean {
  if (mode === 'written' && rules.fitted !== undefined && rules.fitted >= index) return false
  const isServing = !rules.hasMemory || rules.inForce !== null || rules.fitted !== undefined
  return rules.isExpected && isServing && !hasApplied(rules, index)
}

export function isWorthWaiting(rules: GatewayReport, waitedMs: number): boolean {
  if (rules.fitted !== undefined && waitedMs < PROBLEM_MS) return true
  if (rules.hasMemory) return rules.fitted === undefined
  if (rules.reload === 'manual') return false
  return waitedMs < PROBLEM_MS || (rules.problem === '' && rules.compiler === 'running')
}

export function causeOf(rules: GatewayReport, waitedMs: number): string {
  if (rules.fitted !== undefined) return `${NOT_IN_MEMORY}, which is full: ${FULL_REMEDY}`
  if (rules.hasMemory)
    return `${NOT_IN_MEMORY} after ${Math.round(waitedMs / 1000)} s; see "raft-nginx status"`
  const isWorking = rules.problem === '' && rules.compiler === 'running'
  if (isWorking && rules.reload === 'manual') return MANUAL_RELOAD
  return (
    obstacleOf(rules) || `not reloaded in ${Math.round(waitedMs / 1000)} s; see "raft-nginx status"`
  )
}

/** Whoever applies an earlier file again, and reads "unchanged", must not think that this has ended the rollout. */
function rolloutWarnings({ rollout }: FleetRules): string[] {
  return rollout === undefined
    ? []
    : [`rollout ${rollout} goes on with its staged change; "raft-nginx rollout abort" ends it`]
}

/** A cluster works while a minority is down, and so do its commands. */
function warningOf({ node, rules, failure }: MemberRules): string[] {
  return rules === null ? [`${node} does not get the change yet: ${failure}`] : []
}

/**
 * Why the nginx of the agent that was asked does not apply rules, apart from a reload that is due. Empty if it applies them.
 * @param memory the state of its shared memory
 */
export function lackOf(own: GatewayReport | null, memory: RuleList['nginx']): string {
  if (own === null || own.hasMemory) return memory.detail
  if (own.isExpected) return own.state === 'behind' ? obstacleOf(own) : ''
  if (own.withoutNginx) return 'this node only votes; run the command on a gateway'
  if (!own.hasNginx) return NO_NGINX
  const hasNoSites = own.compiler === 'running' && ['stored', 'none'].includes(own.state)
  return hasNoSites && own.reload === 'manual' ? NO_SITES : obstacleOf(own)
}

export function notInForce(lacking: readonly string[]): CommandError {
  const title = lacking.some(line => line.includes(NOT_IN_MEMORY))
    ? 'stored, but not in force everywhere'
    : 'stored, but not in force where nginx has no shared memory'
  return new CommandError(EXIT.unsettled, [`${title}:`, ...lacking].join('\n'), null)
}
