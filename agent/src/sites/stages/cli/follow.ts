/**
 * Lets a command wait for a rollout, print its progress, and fail with the right exit status.
 * `--staged` (staging.ts) and `raft-nginx rollout` use this file. The exit status is 1 if the
 * change was withdrawn. The exit status is 3 if the rollout is still under way, or if a gateway may
 * still apply the withdrawn change.
 */

import { CommandError, EXIT } from '../../../cli/command-error.ts'
import { type Context, formatTable, joinLines } from '../../../cli/context.ts'
import { pollUntil, waitFor } from '../../../lib/os/wait.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { namesText } from '../../../lib/pure/format.ts'
import { reasonLines } from '../../../types/gateways/progress-text.ts'
import {
  awaitVerdict,
  behindGatewayLines,
  notActiveError,
  printWarnings,
  unreachableWarnings,
  type VerdictWithSiteManager,
} from '../../changes/cli/wait.ts'
import { POLICIES, type Policy } from '../../model/gateways/policies.ts'
import {
  type Figures,
  isUnderWay,
  ROLLOUTS_PATH,
  type Rollout,
  type RolloutList,
} from '../../model/stages/api-types.ts'

/** The parts of a command's context that are needed to follow the progress of a rollout. */
type FollowContext = Pick<Context, 'client' | 'stderr' | 'json'>

const POLL_MS = 400
/** A command stops waiting if no agent responds for this long. The rollout itself continues. */
const SILENCE_MS = 30_000
/** The progress line is printed again after this time, even if the stage is the same. */
const REPEAT_MS = 15_000
export const NO_AGENT_TEXT = 'no agent answers'

export function readRollouts({ client }: FollowContext): Promise<RolloutList> {
  return client.get<RolloutList>(ROLLOUTS_PATH)
}

/**
 * Prints the progress of a rollout, and returns when the rollout has ended or needs a person's
 * decision.
 * @throws CommandError
 */
export async function followRollout(context: FollowContext, id: number): Promise<ListedRollout> {
  let lastPrinted = { stage: '', at: 0 }
  const read = async (): Promise<ListedRollout> => {
    const rollout = await readWithRetries(context, id)
    const current = { stage: stageText(rollout), at: performance.now() }
    const isDue = current.stage !== lastPrinted.stage || current.at > lastPrinted.at + REPEAT_MS
    if (rollout.state === 'running' && isDue && !context.json && rollout.gateways.length > 0) {
      lastPrinted = current
      context.stderr.write(`rollout ${id}: ${stateText(rollout)}\n`)
    }
    return rollout
  }
  const waitMs = ({ state }: ListedRollout): number => (state === 'running' ? Infinity : 0)
  return waitFor({ first: await read(), read, waitMs, pollMs: POLL_MS })
}

/**
 * Reads a rollout, and retries for a while because the leader may be changing.
 * @throws CommandError
 */
async function readWithRetries(context: FollowContext, id: number): Promise<ListedRollout> {
  let failure = ''
  const find = async (): Promise<ListedRollout | null> => {
    failure = 'the agent does not know this rollout'
    const list = await readRollouts(context).catch((error: unknown) => {
      failure = messageOf(error)
    })
    return list?.rollouts.find(rollout => rollout.id === id) ?? null
  }
  const found = await pollUntil(find, { timeoutMs: SILENCE_MS, pollMs: POLL_MS })
  if (found !== null) return found
  throw notActiveError(
    `cannot follow rollout ${id}: ${failure}`,
    `See "raft-nginx rollout status ${id}"`,
  )
}

/**
 * Returns only if the rollout is completed.
 * @throws CommandError with the exit status 1 if the change is withdrawn from all gateways, and
 * otherwise 3
 */
export async function requireCompleted(
  context: FollowContext,
  rollout: ListedRollout,
): Promise<void> {
  const { id, state } = rollout
  const text = `rollout ${id} is ${stateText(rollout)}`
  if (isUnderWay(rollout)) {
    const choice = `"raft-nginx rollout promote ${id}" continues it, "raft-nginx rollout abort ${id}" withdraws it`
    throw notActiveError(
      `${text}\nIt continues by itself once there is enough traffic to judge it. ${choice}`,
    )
  }

  if (state === 'completed') return
  await requireWithdrawn(context, rollout, text)
  throw new CommandError(EXIT.failed, `${text}\nNothing was changed.`, null)
}

/**
 * Waits until the gateways of a withdrawn rollout have dropped its change.
 * @param text the first line of the error
 * @throws CommandError if a gateway may still apply the change
 */
export async function requireWithdrawn(
  context: FollowContext,
  rollout: Rollout,
  text: string,
): Promise<void> {
  // A rollout carries either rules, or nginx files that config sync distributes (`of: 'files'`).
  // The gateways report only which rules they run, so the withdrawal of files cannot be checked.
  if (rollout.of === 'files') return
  const change = { nodes: new Set(rollout.gateways), needsReload: rollout.needsReload }
  // `awaitVerdict` waits for the gateways, and the policy says which obstacles it tolerates. The
  // resulting lines name the gateways that have not confirmed the withdrawal.
  const lines = await awaitVerdict(context, change, POLICIES.withdrawal).then(
    ({ fleet, failures }) =>
      fleet.hasEdges ? reasonLines(failures) : behindGatewayLines(failures),
    () => [NO_AGENT_TEXT],
  )
  if (lines.length > 0) throw notActiveError(text, 'These gateways may still apply it:', ...lines)
}

/** Waits until the gateways run a completed rollout. Returns null if no agent responds. */
export async function awaitCompleted(
  context: FollowContext,
  rollout: Rollout,
  policy: Policy,
): Promise<VerdictWithSiteManager | null> {
  // `awaitVerdict` waits for the gateways of the rollout's group, which it reads from `versions`.
  const change = { versions: [rollout], needsReload: rollout.needsReload }
  const outcome = await awaitVerdict(context, change, policy).catch(() => null)
  // In a fleet with edges, the command later prints a count of the gateways, which includes the
  // unreachable gateways. A separate warning is needed only in a fleet without edges.
  if (outcome !== null && !outcome.fleet.hasEdges)
    printWarnings(context, unreachableWarnings(outcome))
  return outcome
}

/** A rollout as `GET /v1/rollouts` lists it, with the progress of its current stage. */
export type ListedRollout = RolloutList['rollouts'][number]

/** Returns a text such as `stage 1 of 3 on gw2`. */
function stageText(rollout: Omit<ListedRollout, 'progress'>): string {
  const { stage, stages, gateways } = rollout
  if (gateways.length === 0) return 'no gateway has it yet'
  return `stage ${stage} of ${stages.length} on ${namesText(gateways)}`
}

/**
 * Describes the state in one line, without the rollout's number. `progress.changed` has the traffic
 * of the gateways with the change.
 */
export function stateText(rollout: ListedRollout): string {
  const { state, reason, seconds, progress, gateways } = rollout
  if (state === 'completed') return `completed, on all gateways${reason && ` (${reason})`}`
  if (state === 'withdrawn') {
    const from = gateways.length > 0 ? ` from ${namesText(gateways)}` : ''
    return `withdrawn${from}: ${reason}`
  }
  if (state === 'waiting') return `waiting, ${stageText(rollout)}: ${progress?.note ?? reason}`
  if (progress === null) return stageText(rollout)

  const { watchedSeconds, changed, note } = progress
  const requests = changed.requests > 0 ? `, ${changed.requests} requests` : ''
  return `${stageText(rollout)}, ${watchedSeconds} of ${seconds} s${requests}: ${note}`
}

/**
 * Returns the output of `rollout show`. During a stage, a table compares the traffic of the
 * gateways with and without the change.
 */
export function detailText(rollout: ListedRollout): string {
  const { id, summary, author, startedAt, stages, progress } = rollout
  const lines = [
    `rollout ${id}: ${summary}, by ${author}, ${new Date(startedAt).toISOString()}`,
    stateText(rollout),
  ]
  if (progress === null) return joinLines(lines)

  const table = formatTable([
    ['', 'gateways', 'requests', 'errors', 'refusals', 'redirects', '4xx', 'p95'],
    rowOf('changed', progress.changed),
    rowOf('unchanged', progress.unchanged),
  ])
  return [joinLines(lines), `gateways in each stage: ${stages.join(', ')}`, '', table].join('\n')
}

function rowOf(name: string, figures: Figures): string[] {
  // `missing` counts the 4xx responses other than the refusals by rules. `p95` is in seconds.
  const { gateways, requests, errors, refusals, redirects, missing, p95 } = figures
  const percent = (count: number): string =>
    requests === 0 ? '-' : `${((100 * count) / requests).toFixed(1)} %`
  const latency = p95 === null ? '-' : `${Math.round(1000 * p95)} ms`
  const shares = [errors, refusals, redirects, missing].map(percent)
  return [name, `${gateways}`, `${requests}`, ...shares, latency]
}
