/**
 * Agents before 1.3 run no guards, and reject a request that asks for them. The command then plans and runs the same guards
 * itself. So it does for a preview that cannot reach the leader, whose token may only read, or that a rollout is in the way of.
 */

import { CommandError, EXIT } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import type { GuardRequest } from '../../../shared/model/rules/guards.ts'
import { SystemClock } from '../../../shared/os/clock.ts'
import { GATEWAY } from '../../changes/active/group-kinds.ts'
import type { LocalPlan } from '../../changes/cli/local-plan.ts'
import { type SendResult, sendChanges } from '../../changes/cli/send.ts'
import type { Guard } from '../../changes/guards/guard.ts'
import { GuardRun } from '../../changes/guards/guard-run.ts'
import { REACH_GUARDS } from '../../changes/guards/reach.ts'
import type { RuleChange } from '../../model/rules/api-types.ts'

/** A request for the leader would wait for an election until its timeout, which a preview has no need of. */
export async function isPreviewWithoutLeader({ preview, client }: Context): Promise<boolean> {
  if (!preview) return false
  const status = await client.get<{ leader?: unknown }>('/status?brief=1').catch(() => null)
  return status?.leader === null
}

/** Whether the leader has not judged the request, and has changed nothing. */
export function isUnjudged({ preview }: Context, error: unknown): error is CommandError {
  if (!(error instanceof CommandError)) return false
  if (error.code === 'BAD_BODY' || error.status === 404) return true
  if (!preview) return false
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

export async function judgeAndSend(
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
  const sent = context.preview ? { counts } : await sendChanges(context, changes)
  return { ...sent, findings, planned: plan.describe(changes) }
}
