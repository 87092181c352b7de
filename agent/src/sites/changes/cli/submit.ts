/**
 * Submits a command's changes of rules to the leader, and handles the findings of its guards. A
 * guard is a safety check, and a finding is a risk that it reports, with a reason code and a
 * severity. Depending on the findings, the command prints warnings, waits and tries again, asks the
 * user, or fails.
 *
 * The severity `refuse` always refuses the change. `warn` refuses it only in strict mode, which the
 * cluster's setting or `--strict` turns on. `confirm` refuses it until the user accepts the loss.
 */
import { setTimeout as pause } from 'node:timers/promises'
import { confirmLosses } from '../../../cli/ask.ts'
import { CommandError, EXIT } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { strictRefusal } from '../../../platform/strict.ts'
import {
  type Finding,
  findingText,
  GUARD_REFUSED,
  type GuardRequest,
  messagesOf,
  type Severities,
  severitiesOf,
} from '../../../types/rules/guards.ts'
import type { PlannedChange, RuleChange, RulesChanged } from '../../model/rules/api-types.ts'
import type { Guard } from '../guards/guard.ts'
import {
  isPreviewWithoutLeader,
  isUnjudged,
  type LocalPlan,
  planLocally,
  previewLocally,
} from './local-plan.ts'
import { type SendResult, sendChanges } from './send.ts'

const PAUSE_MS = 250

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

/** The result of a change that the leader has accepted. */
export interface AcceptedChange {
  readonly counts: RulesChanged
  readonly findings?: readonly Finding[]
  /** The planned changes, which the leader does not return for an import. */
  readonly planned?: readonly PlannedChange[] | undefined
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
  const { checks } = context
  const { severities, forLocalPreview = [], describe = findingText } = choice
  const send = createSender(context, changes, forLocalPreview, local)
  const guardWait = new GuardWait(context, choice.wait)
  let confirm = true
  for (;;) {
    // The leader is told to refuse the findings for which the command waits.
    const awaitedReasons = guardWait.reasons
    const request = {
      severities: {
        ...severities,
        ...severitiesOf(awaitedReasons, 'refuse'),
      },
      confirm,
    }
    const { counts, planned, findings = [] } = await send(request)
    if (counts !== undefined) {
      checks.warn(findings.map(describe))
      return { counts, planned, findings }
    }

    // The change was refused. Fail, unless waiting or the user's consent can clear every finding.
    const refusing = findings.filter(({ refuses }) => refuses)
    const notAwaited = refusing.filter(({ reason }) => !awaitedReasons.includes(reason))
    const fatal = notAwaited.filter(({ severity }) => severity !== 'confirm')
    if (fatal.length > 0) throw guardRefusalError(fatal, choice)
    if (notAwaited.length < refusing.length) {
      await guardWait.pause(refusing)
      continue
    }
    await confirmLosses(context, refusing.map(describe))
    confirm = false
  }
}

/** Tracks how long a command still waits for findings to go away. */
class GuardWait {
  /**
   * The command waits while there are findings with these reason codes. The list is empty once the
   * time is up.
   */
  reasons: readonly string[]
  readonly #context: Context
  readonly #ms: number
  readonly #end: number
  #hasWaited = false

  constructor(context: Context, wait: GuardSettings['wait']) {
    this.#context = context
    this.#ms = context.preview ? 0 : (wait?.ms ?? 0)
    this.#end = performance.now() + this.#ms
    this.reasons = wait && this.#ms > 0 ? wait.reasons : []
  }

  /** Pauses before the next attempt. The first call tells the user what the command waits for. */
  async pause(findings: readonly Finding[]): Promise<void> {
    const { json, stderr } = this.#context
    if (!this.#hasWaited && !json)
      stderr.write(`waiting up to ${this.#ms / 1000} s: ${messagesOf(findings).join('; ')}\n`)
    this.#hasWaited = true
    await pause(PAUSE_MS)
    if (performance.now() >= this.#end) this.reasons = []
  }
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
): (request: GuardRequest) => Promise<SendResult> {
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
    return previewLocally(context, changes, { request, guards, local })
  }
}

/** Builds the error for a refused change, with the option that would override the refusal. */
function guardRefusalError(
  findings: readonly Finding[],
  { severities = {}, wait, describe = findingText }: GuardSettings,
): CommandError {
  // A finding of the severity `refuse` always refuses. Any other finding has refused the change
  // only because strict mode is on.
  const unconditional = findings.filter(({ severity }) => severity === 'refuse')
  const [first] = unconditional.length > 0 ? unconditional : findings
  const reason = first?.reason ?? ''
  const override = reason in severities ? first?.override : undefined
  const answer = { status: 409, code: GUARD_REFUSED }

  if (unconditional.length === 0)
    return new CommandError(
      EXIT.failed,
      strictRefusal(findings.map(describe), override ?? '--no-strict'),
      answer,
    )

  const causes = messagesOf(unconditional.filter(finding => finding.reason === reason)).join('\n')
  const verb = wait?.reasons.includes(reason)
    ? 'Fix these backends, wait longer with --wait, or add'
    : 'Add'
  const remedy = override === undefined ? '' : `. ${verb} ${override}`
  return new CommandError(EXIT.failed, `nothing was changed: ${causes}${remedy}`, answer)
}
