/**
 * The one path by which a command submits a change to the leader. `submit` handles the findings of
 * the leader's guards: it waits and tries again, asks the user, or fails. `retryOnConflict` repeats
 * a change that another client has come between.
 *
 * The severity `refuse` always refuses the change. `warn` refuses it only in strict mode, which the
 * cluster's setting or `--strict` turns on. `confirm` refuses it until the user accepts the loss.
 */

import { randomInt } from 'node:crypto'
import { setTimeout as pause } from 'node:timers/promises'
import { confirmLosses } from '../../../cli/ask.ts'
import { CommandError } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { strictRefusal } from '../../../platform/strict.ts'
import {
  type Finding,
  findingText,
  type GuardRequest,
  messagesOf,
  type Severities,
  severitiesOf,
} from '../../../types/rules/guards.ts'
import type { RuleChange } from '../../model/rules/api-types.ts'
import type { Guard } from '../guards/guard.ts'
import { REACH_GUARDS } from '../guards/reach.ts'
import {
  isPreviewWithoutLeader,
  isUnjudged,
  type LocalPlan,
  planLocally,
  runGuardsLocally,
} from './local-plan.ts'
import { type AcceptedChange, GuardRefusal, sendChanges } from './send.ts'

const PAUSE_MS = 250
const CONFLICTS_MAX = 30
/** The longest random pause after a conflict, which keeps two writers from colliding again. */
const CONFLICT_PAUSE_MS_MAX = 200

/** The advice after backends have not responded in time. The flag that overrides them follows. */
export const AFTER_WAIT_REMEDY = 'Fix this, wait longer with --wait, or add'

/** A command's settings for the guards. Without them, each reason has its guard's default severity. */
export interface GuardSettings {
  /**
   * The severities by reason code. If a reason is listed here, a refusal suggests the option that
   * overrides it, such as `--force`. So list a reason only if the command has that option.
   */
  readonly severities?: Severities
  /** The command retries for `ms` while there are findings with these reasons. */
  readonly wait?: { readonly reasons: readonly string[]; readonly ms: number }
  /** Formats a finding for the command's user. Default: `findingText`. */
  readonly describe?: (finding: Finding) => string
  /** Guards that the command runs itself in a preview that the leader does not judge (local-plan.ts). */
  readonly forLocalPreview?: readonly Guard[]
}

export interface Attempt {
  /** Whether the user has accepted the losses. */
  readonly force: boolean
  /** The reasons for which the command still waits. */
  readonly awaited: readonly string[]
}

/**
 * Calls `send` until the guards accept the change.
 * @param send throws a `GuardRefusal`, which ends the command unless time or the user can clear it
 * @throws CommandError
 */
export async function submit<Result>(
  context: Context,
  send: (attempt: Attempt) => Promise<Result>,
  { wait = { reasons: [], ms: 0 }, describe = findingText }: GuardSettings = {},
): Promise<Result> {
  const end = performance.now() + (context.preview ? 0 : wait.ms)
  let force = false
  let isQuiet = context.json
  for (;;) {
    const awaited = performance.now() < end ? wait.reasons : []
    const result = await send({ force, awaited }).catch((error: unknown) => {
      if (error instanceof GuardRefusal && fatalFindings(error, awaited).length === 0) return error
      throw error
    })
    if (!(result instanceof GuardRefusal)) return result
    const pending = result.findings.filter(({ reason }) => awaited.includes(reason))
    if (pending.length > 0) {
      const notice = `waiting up to ${wait.ms / 1000} s: ${messagesOf(pending).join('; ')}\n`
      if (!isQuiet) context.stderr.write(notice)
      isQuiet = true
      await pause(PAUSE_MS)
      continue
    }
    if (force || result.findings.length === 0) throw result
    await confirmLosses(context, result.findings.map(describe))
    force = true
  }
}

/** Returns the findings that neither waiting nor the user's consent can clear. */
function fatalFindings({ findings }: GuardRefusal, awaited: readonly string[]): Finding[] {
  return findings.filter(
    ({ severity, reason }) => severity !== 'confirm' && !awaited.includes(reason),
  )
}

/**
 * Repeats a change while other clients change the same rules. So two operators who drain different
 * backends of a pool at the same time both succeed.
 * @param change reads the rules and writes them; `attempt` counts from 1
 */
export async function retryOnConflict<Result>(
  change: (attempt: number) => Promise<Result>,
): Promise<Result> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await change(attempt)
    } catch (error) {
      const isConflict = error instanceof CommandError && error.code === 'CONFLICT'
      if (!isConflict || attempt === CONFLICTS_MAX) throw error
    }
    await pause(randomInt(CONFLICT_PAUSE_MS_MAX))
  }
}

/**
 * Makes the changes, or in a preview checks them.
 * @param local the command's own plan, if it has made one
 * @throws CommandError
 */
export async function submitChanges(
  context: Context,
  changes: readonly RuleChange[],
  choice: GuardSettings = {},
  local?: LocalPlan | null,
): Promise<AcceptedChange> {
  const { severities, forLocalPreview = [], describe = findingText } = choice
  const send = createSender(context, changes, forLocalPreview, local)
  const attempt = async ({ force, awaited }: Attempt): Promise<AcceptedChange> => {
    // The leader is told to refuse the findings for which the command waits.
    const request = {
      severities: { ...severities, ...severitiesOf(awaited, 'refuse') },
      confirm: !force,
    }
    return send(request).catch((error: unknown) => {
      throw error instanceof GuardRefusal ? withRemedy(error, awaited, choice) : error
    })
  }
  const accepted = await submit(context, attempt, choice)
  context.checks.warn(accepted.findings?.map(describe))
  return accepted
}

/**
 * Returns a function that sends the changes to the leader, which runs the guards. If the leader
 * does not judge a preview, the function runs them locally from then on.
 */
function createSender(
  context: Context,
  changes: readonly RuleChange[],
  guards: readonly Guard[],
  existingPlan: LocalPlan | null | undefined,
): (request: GuardRequest) => Promise<AcceptedChange> {
  const previewLocally = async ({ plan, counts }: LocalPlan, request: GuardRequest) => {
    await context.checks.warnOrRefuse(plan.warnings)
    const findings = await runGuardsLocally(context, plan, [...REACH_GUARDS, ...guards], request)
    if (findings.some(({ refuses }) => refuses))
      throw new GuardRefusal('nothing was changed', findings)
    return { counts, findings, planned: plan.describe(changes) }
  }
  let local = existingPlan
  let asksLeader = true
  return async request => {
    asksLeader &&= !(await isPreviewWithoutLeader(context))
    try {
      if (asksLeader) return await sendChanges(context, changes, request)
    } catch (error) {
      // Go on only if the leader has neither checked nor changed anything.
      if (!isUnjudged(context, error)) throw error
      // The leader has refused a preview because a rollout is running. Treat that as a warning,
      // because the rollout may end before the user makes the change.
      if (error.code === 'ROLLOUT_RUNNING') await context.checks.warnOrRefuse([error.message])
      asksLeader = false
    }
    if (local === undefined) local = await planLocally(context, changes)
    // Without a plan, the leader will name the mistake.
    return local === null ? sendChanges(context, changes) : previewLocally(local, request)
  }
}

/** Rewords a refusal of rules, so that it names the option that would override it. */
function withRemedy(
  refusal: GuardRefusal,
  awaited: readonly string[],
  { severities = {}, wait, describe = findingText }: GuardSettings,
): GuardRefusal {
  const fatal = fatalFindings(refusal, awaited)
  const first = fatal.find(({ severity }) => severity === 'refuse') ?? fatal[0]
  if (first === undefined) return refusal
  const { reason } = first
  const override = reason in severities ? first.override : undefined
  // Any other finding has refused the change only because strict mode is on.
  if (first.severity !== 'refuse')
    return new GuardRefusal(strictRefusal(fatal.map(describe), override ?? '--no-strict'), fatal)
  const causes = fatal.filter(other => other.severity === 'refuse' && other.reason === reason)
  const verb = wait?.reasons.includes(reason) ? AFTER_WAIT_REMEDY : 'Add'
  const remedy = override === undefined ? '' : `. ${verb} ${override}`
  return new GuardRefusal(`nothing was changed: ${messagesOf(causes).join('\n')}${remedy}`, fatal)
}
