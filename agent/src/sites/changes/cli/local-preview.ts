/**
 * The leader does not judge a preview that cannot reach it, whose token may only read, or that a rollout is in the way of.
 * The command then plans the change and runs the same guards itself.
 */

import { CommandError, EXIT } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { SystemClock } from '../../../lib/os/clock.ts'
import type { GuardRequest } from '../../../types/rules/guards.ts'
import type { RuleChange } from '../../model/rules/api-types.ts'
import { GATEWAY } from '../active/group-kinds.ts'
import type { Guard } from '../guards/guard.ts'
import { GuardRun } from '../guards/guard-run.ts'
import { REACH_GUARDS } from '../guards/reach.ts'
import type { LocalPlan } from './local-plan.ts'
import { type SendResult, sendChanges } from './send.ts'

/** A request for the leader would wait for an election until its timeout, which a preview has no need of. */
export async function isPreviewWithoutLeader({ preview, client }: Context): Promise<boolean> {
  if (!preview) return false
  const status = await client.get<{ leader?: unknown }>('/status?brief=1').catch(() => null)
  return status?.leader === null
}

/** Whether the leader has not judged a preview. */
export function isUnjudged({ preview }: Context, error: unknown): error is CommandError {
  if (!preview || !(error instanceof CommandError)) return false
  return (
    error.status === 403 || error.code === 'ROLLOUT_RUNNING' || error.exitCode === EXIT.unsettled
  )
}

interface Judgement {
  readonly request: GuardRequest
  /** Besides those of the engine. */
  readonly guards: readonly Guard[]
  /** Null: the leader will name the mistake. */
  readonly local: LocalPlan | null
}

export async function previewLocally(
  context: Context,
  changes: readonly RuleChange[],
  { request, guards, local }: Judgement,
): Promise<SendResult> {
  if (local === null) return sendChanges(context, changes)
  const { plan, counts } = local
  await context.checks.warnOrRefuse(plan.warnings)
  const run = new GuardRun({
    guards: [...REACH_GUARDS, ...guards],
    request,
    clock: new SystemClock(),
    isStrict: () => context.checks.isStrict(),
    // Only a gateway with labels can be in a group.
    gateways: () => [...plan.all(GATEWAY).keys()],
  })
  let findings = await run.check(plan)
  while (findings === null) {
    await run.settled()
    findings = await run.check(plan)
  }
  if (findings.some(({ refuses }) => refuses)) return { findings }
  return { counts, findings, planned: plan.describe(changes) }
}
