/** Waiting for the end of a rollout, and the exit status of each of its states. */
import { setTimeout as pause } from 'node:timers/promises'
import { awaitTally } from '../../../changes/cli/everywhere.ts'
import { CommandError, EXIT, failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { messageOf } from '../../../lib/error-message.ts'
import { reasonLines } from '../../../model/gateways/progress-text.ts'
import { type FleetRules, GATEWAYS_PATH, type MemberRules } from '../../../model/gateways/report.ts'
import { hasApplied, obstacleOf } from '../../../model/gateways/state.ts'
import {
  isUnderWay,
  ROLLOUTS_PATH,
  type Rollout,
  type RolloutList,
} from '../../../model/rollouts/api-types.ts'
import { type Listed, stageText, stateText } from './text.ts'

export type Follower = Pick<Context, 'client' | 'stderr' | 'json'>

const POLL_MS = 400
/** Without a response for so long, a command gives up. The rollout goes on. */
const SILENCE_MS = 30_000
const REPEAT_MS = 15_000
const ARRIVAL_MS = 15_000

export async function readRollouts({ client }: Follower): Promise<RolloutList> {
  return client.get<RolloutList>(ROLLOUTS_PATH).catch((error: unknown) => {
    if (!(error instanceof CommandError) || error.status !== 404) throw error
    throw failure('stages need version 1.2 on all members; nothing was changed')
  })
}

/** Returns when the rollout has ended, or waits for a person. @throws CommandError */
export async function follow(follower: Follower, id: number): Promise<Listed> {
  let told = { stage: '', at: 0 }
  for (; ; await pause(POLL_MS)) {
    const rollout = await readPatiently(follower, id)
    if (rollout.state !== 'running') return rollout
    const now = { stage: stageText(rollout), at: performance.now() }
    const isNews = now.stage !== told.stage || now.at > told.at + REPEAT_MS
    if (!isNews || follower.json || rollout.gateways.length === 0) continue
    told = now
    follower.stderr.write(`rollout ${id}: ${stateText(rollout)}\n`)
  }
}

/** The leader may be changing. @throws CommandError */
async function readPatiently(follower: Follower, id: number): Promise<Listed> {
  const deadline = performance.now() + SILENCE_MS
  for (; ; await pause(POLL_MS)) {
    const found = await readRollouts(follower).then(
      ({ rollouts }) => rollouts.find(each => each.id === id) ?? 'the agent does not know it',
      messageOf,
    )
    if (typeof found !== 'string') return found
    if (performance.now() > deadline)
      throw unsettled(
        `cannot follow rollout ${id}: ${found}\nSee "raft-nginx rollout status ${id}"`,
      )
  }
}

/** @throws CommandError unless it is completed: with the status 1 if it is withdrawn, else 3 */
export async function requireCompleted(follower: Follower, rollout: Listed): Promise<void> {
  const { id, state } = rollout
  const text = `rollout ${id} is ${stateText(rollout)}`
  if (isUnderWay(rollout)) {
    const choice = `"raft-nginx rollout promote ${id}" takes it on, "raft-nginx rollout abort ${id}" withdraws it`
    throw unsettled(`${text}\nIt goes on by itself when it can be judged. ${choice}`)
  }
  if (state === 'completed') return
  await requireGone(follower, rollout, text)
  throw new CommandError(EXIT.failed, `${text}\nNothing was changed.`, null)
}

/** @throws CommandError if one of its gateways may still apply the withdrawn change */
export async function requireGone(
  follower: Follower,
  rollout: Rollout,
  text: string,
): Promise<void> {
  if (rollout.of === 'files') return
  const { gateways, needsReload } = rollout
  const change = { versions: [], nodes: new Set(gateways), needsReload, needs: 'all' as const }
  const lacking =
    (await awaitGateways(follower, rollout, ({ node }) => gateways.includes(node))) ??
    reasonLines((await awaitTally(follower, change)).lags.filter(({ isFailure }) => isFailure))
  if (lacking.length > 0)
    throw unsettled([text, 'These gateways may still apply it:', ...lacking].join('\n'))
}

/**
 * Waits until these gateways run their newest rules and sites. After a completed rollout it warns of members that do not answer.
 * @returns a line for each awaited gateway that does not run them. Null: the cluster has edges, so the caller must wait for all
 */
export async function awaitGateways(
  { client, stderr }: Follower,
  { needsReload, state }: Rollout,
  isAwaited: (member: MemberRules) => boolean,
): Promise<string[] | null> {
  const deadline = performance.now() + ARRIVAL_MS
  let index: number | undefined
  for (; ; await pause(POLL_MS / 4)) {
    const fleet = await client.get<FleetRules>(GATEWAYS_PATH).catch(() => null)
    if (fleet?.hasEdges) return null
    index ??= fleet?.index
    const goal = { inForce: index ?? 0, reloaded: needsReload ? (index ?? 0) : 0 }
    const late = fleet?.gateways.filter(isAwaited).flatMap(member => lackOf(member, goal))
    if (late?.length !== 0 && performance.now() <= deadline) continue
    if (fleet && state === 'completed') warnOfSilent(stderr, fleet)
    return late ?? ['no agent answers']
  }
}

function warnOfSilent(stderr: Follower['stderr'], { gateways }: FleetRules): void {
  for (const { node, failure: cause } of gateways.filter(({ rules }) => !rules))
    stderr.write(`warning: ${node} does not get the change yet: ${cause}\n`)
}

function lackOf(
  { node, rules, failure: cause }: MemberRules,
  { inForce, reloaded }: { readonly inForce: number; readonly reloaded: number },
): string[] {
  if (rules === null) return [`${node}: ${cause}`]
  const isReloaded = rules.compiler !== 'running' || (rules.reloaded ?? reloaded) >= reloaded
  if (!rules.isExpected || (isReloaded && hasApplied(rules, inForce))) return []
  return [`${node}: ${obstacleOf(rules) || 'nginx has not got the change yet'}`]
}

export function unsettled(message: string): CommandError {
  return new CommandError(EXIT.unsettled, message, null)
}
