/**
 * Submits a command's changes to the leader and handles the findings: it prints them, waits, asks
 * the user, or fails.
 */
import { setTimeout as pause } from 'node:timers/promises'
import { askTerminal, mayAsk, type YesOption } from '../../cli/ask.ts'
import { CommandError, EXIT } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import {
  isPreviewWithoutLeader,
  isUnjudged,
  judgeAndSend,
} from '../../legacy/changes/older-leader.ts'
import type { PlannedChange, RuleChange, RulesChanged } from '../../model/rules/api-types.ts'
import {
  type Finding,
  findingText,
  GUARD_REFUSED,
  type GuardRequest,
  messagesOf,
  type Severities,
  severitiesOf,
} from '../../model/rules/guards.ts'
import { strictRefusal } from '../../platform/strict.ts'
import type { Guard } from '../guards/guard.ts'
import { type LocalPlan, planLocally } from './local-plan.ts'
import { type Outcome, sendChanges } from './send.ts'

const PAUSE_MS = 250

/** A command's settings for the guards. By default guards only warn, and refuse in strict mode. */
export interface GuardChoice {
  /**
   * The severities by reason. Listing a reason also declares that the command has the option that
   * overrides it.
   */
  readonly severities?: Severities
  /** The command retries for `ms` while there are findings with these reasons. */
  readonly wait?: { readonly reasons: readonly string[]; readonly ms: number }
  /** In strict mode, the user at a terminal is asked about findings of the severity `confirm`. */
  readonly ask?: YesOption
  /** Words a finding for the command's user. Default: `findingText`. */
  readonly describe?: (finding: Finding) => string
  /** The features' guards that the command runs itself if the leader is too old for them: see older-leader.ts. */
  readonly forOlderLeader?: readonly Guard[]
}

export interface Receipt {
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
  choice: GuardChoice = {},
  local?: LocalPlan | null,
): Promise<Receipt> {
  const { checks } = context
  const { severities, ask = { yes: true }, forOlderLeader = [], describe = findingText } = choice
  const send = senderFor(context, changes, forOlderLeader, local)
  const guardWait = new GuardWait(context, choice.wait)
  let confirm = mayAsk(context, ask) && (await checks.isStrict())
  for (;;) {
    const awaited = guardWait.reasons
    const request = { severities: { ...severities, ...severitiesOf(awaited, 'refuse') }, confirm }
    const { counts, planned, findings = [] } = await send(request)
    if (counts !== undefined) {
      checks.warn(findings.map(describe))
      return { counts, planned, findings }
    }
    const refusing = findings.filter(({ refuses }) => refuses)
    const lasting = refusing.filter(({ reason }) => !awaited.includes(reason))
    const final = lasting.filter(({ severity }) => severity !== 'confirm')
    if (final.length > 0) throw refusalOf(final, choice)
    if (lasting.length === 0) {
      await guardWait.pause(refusing)
      continue
    }
    checks.warn(messagesOf(lasting))
    await askTerminal(context, 'Go on?', ask)
    confirm = false
  }
}

/** Tracks how long a command still waits for findings to go away. */
class GuardWait {
  /** The reasons that the command still waits on. The list is empty once the time is up. */
  reasons: readonly string[]
  readonly #context: Context
  readonly #ms: number
  readonly #end: number
  #hasWaited = false

  constructor(context: Context, wait: GuardChoice['wait']) {
    this.#context = context
    this.#ms = context.preview ? 0 : (wait?.ms ?? 0)
    this.#end = performance.now() + this.#ms
    this.reasons = wait && this.#ms > 0 ? wait.reasons : []
  }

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
 * Returns a function that sends the changes for the leader to judge. If the leader cannot, the
 * function runs the guards locally from then on.
 */
function senderFor(
  context: Context,
  changes: readonly RuleChange[],
  guards: readonly Guard[],
  given: LocalPlan | null | undefined,
): (request: GuardRequest) => Promise<Outcome> {
  let local = given
  let asksLeader = true
  return async request => {
    asksLeader &&= !(await isPreviewWithoutLeader(context))
    try {
      if (asksLeader) return await sendChanges(context, changes, request)
    } catch (error) {
      if (!isUnjudged(context, error)) throw error
      // The rollout may have ended when the change is made.
      if (error.code === 'ROLLOUT_RUNNING') await context.checks.warnOrRefuse([error.message])
      asksLeader = false
    }
    if (local === undefined) local = await planLocally(context, changes)
    return judgeAndSend(context, changes, { request, guards, local })
  }
}

function refusalOf(
  findings: readonly Finding[],
  { severities = {}, wait, describe = findingText }: GuardChoice,
): CommandError {
  const firm = findings.filter(({ severity }) => severity === 'refuse')
  const [first] = firm.length > 0 ? firm : findings
  const reason = first?.reason ?? ''
  const override = reason in severities ? first?.override : undefined
  const answer = { status: 409, code: GUARD_REFUSED }
  if (firm.length === 0)
    return new CommandError(
      EXIT.failed,
      strictRefusal(findings.map(describe), override ?? '--no-strict'),
      answer,
    )
  const causes = messagesOf(firm.filter(each => each.reason === reason)).join('\n')
  const verb = wait?.reasons.includes(reason)
    ? 'Fix these backends, wait longer with --wait, or add'
    : 'Add'
  const remedy = override === undefined ? '' : `. ${verb} ${override}`
  return new CommandError(EXIT.failed, `nothing was changed: ${causes}${remedy}`, answer)
}
