/** Reads and changes the stored rules. To say what a change does, a command plans it as the leader will. */

import { randomInt } from 'node:crypto'
import { setTimeout as pause } from 'node:timers/promises'
import { CommandError, EXIT, failure } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { ownScopes } from '../../cli/own-scopes.ts'
import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import { finish } from '../../lib/work.ts'
import type {
  CommonFields,
  ListedRule,
  RuleChange,
  RulesChanged,
} from '../../model/rules/api-types.ts'
import { GROUP_KIND } from '../../model/rules/groups.ts'
import { introduce, type RuleKind } from '../../model/rules/kind.ts'
import { ChangePlan, type StoredRules } from '../plan/change-plan.ts'
import type { MemberAddresses } from '../plan/guarded-servers.ts'
import { RuleRights } from '../plan/rights.ts'
import { checkRoom, NoRoom, URGENT_CHANGES_MAX } from '../plan/room.ts'
import { BadRule, kindNamed, parseId } from '../plan/validation.ts'
import { actionOf, type Planned, summaryOf, type Wording } from './change-text.ts'
import { confirmChanges } from './confirm.ts'
import { groupWarnings, refuseWidening } from './group-guards.ts'
import { listRules, type Query, rulePage } from './list-rules.ts'
import { sendChanges } from './send.ts'
import { reportAndConfirm } from './verdict-text.ts'

/** For more changes, all rules of their kind are read. */
const SINGLE_READS_MAX = 20
const ATTEMPTS = 30
const PAUSE_MS_MAX = 200

interface Stored<Rule> {
  readonly rule: Rule
  /** for `RuleChange.index` */
  readonly index: number
}

export async function readRule<Rule>(
  context: Context,
  kind: string,
  id: string,
): Promise<Stored<Rule | null>> {
  const found = (await listRules(context, { kind, id })).find(listed => listed.id === id)
  return { rule: (found?.rule ?? null) as Rule | null, index: found?.index ?? 0 }
}

export async function existingRule<Rule>(
  context: Context,
  kind: string,
  id: string,
): Promise<Stored<Rule>> {
  const { rule, index } = await readRule<Rule>(context, kind, id)
  if (rule === null) throw failure(`there is no ${kind} ${id}; see "raft-nginx ${kind} list"`)
  return { rule, index }
}

export function noSuchRule(kind: string, ids: readonly string[]): CommandError {
  return failure(`there is no ${kind} rule ${ids.join(', ')}; see "raft-nginx rules list ${kind}"`)
}

interface ChangeOptions {
  readonly wording?: Wording | undefined
  /** all rules that the changes touch, if the caller has read them */
  readonly existing?: readonly ListedRule[]
  /** lines about rules that were left as they are */
  readonly notes?: readonly string[]
  /** thrown instead of a report if no rule is removed */
  readonly unlessRemoved?: CommandError
  /** The command has `--group`, so a limited rule goes to all gateways only by `--group all`. */
  readonly guardsGroups?: boolean
}

/** Makes the changes, or previews them, and says what they do. */
export async function changeRules(
  context: Context,
  changes: readonly RuleChange[],
  { wording, existing, notes = [], unlessRemoved, guardsGroups }: ChangeOptions = {},
): Promise<void> {
  const plan = await planChanges(context, changes, existing).catch((error: unknown) => {
    const isRefusal =
      error instanceof BadRule || (error instanceof CommandError && error.exitCode === EXIT.failed)
    if (!isRefusal) throw error
    // It would take long to send what the leader must refuse.
    if (context.preview || error instanceof NoRoom)
      throw error instanceof BadRule ? failure(error.message) : error
    // The leader decides: it may be of another version.
    return null
  })
  const planned = plan?.planned ?? []
  if (guardsGroups) refuseWidening(changes, planned)
  await context.checks.warnOrRefuse(plan?.warnings ?? [])
  const counts = context.preview && plan ? plan.counts : await sendChanges(context, changes)
  if (unlessRemoved && counts.removed === 0) throw unlessRemoved
  const listed = planned.map(change => {
    const { kind, id, before, after } = change
    return { kind, id, action: actionOf(change), ...(context.preview && { before, after }) }
  })
  const summary = summaryOf(context, { planned, counts, notes, wording })
  const report = { summary, json: { ...counts, changes: listed } }
  await reportAndConfirm(context, report, async counting => {
    if (!context.json)
      for (const line of await groupWarnings(context, planned))
        context.stderr.write(`warning: ${line}\n`)
    // Also if nothing has changed: this may be the repetition of a command that ended unsettled.
    if (context.preview) return
    const versions = planned.flatMap(({ before, after }) => [before, after])
    await confirmChanges(counting, changes, counts.written > 0, versions)
  })
}

/** Like `changeRules`, but refuses a count-only rule that would replace a rule in force: that would change responses. */
export async function setRules(
  context: Context,
  changes: readonly RuleChange[],
  options: ChangeOptions = {},
): Promise<void> {
  for (const { kind, id } of changes.filter(({ rule }) => rule?.dryRun)) {
    const [old] = await listRules(context, { kind, id })
    if (old === undefined || old.rule.dryRun || old.rule.off) continue
    throw failure(
      `the ${kind} rule ${id} is in force, and a count-only rule would replace it; if you mean that, first run "raft-nginx rules count-only ${kind} '${id}'"`,
    )
  }
  await changeRules(context, changes, { ...options, guardsGroups: true })
}

/** Fails if none of the rules exists. */
export async function removeRules(
  context: Context,
  kind: string,
  ids: readonly string[],
): Promise<void> {
  const changes = (await storedIds(context, kind, ids)).map(id => ({ kind, id, rule: null }))
  return changeRules(context, changes, { unlessRemoved: noSuchRule(kind, ids) })
}

/** Replaces an id that no rule has by the id under which release 1.1.0 has stored that rule, if it exists. */
export async function storedIds(
  context: Context,
  kind: string,
  ids: readonly string[],
): Promise<string[]> {
  const exists = async (id: string): Promise<boolean> =>
    (await listRules(context, { kind, id })).length > 0
  const stored: string[] = []
  for (const id of ids) {
    // The leader names the mistake in a malformed kind or id.
    const former = parsedOrNull(() => {
      const named = kindNamed(context.ruleKinds, kind)
      return named.formerId?.(parseId(named, id))
    })
    const isMeant = former && !(await exists(id)) && (await exists(former))
    if (isMeant)
      await context.checks.warnOrRefuse([
        `there is no ${kind} ${id}, so this is taken to mean ${former}, which applies to HTTP and HTTPS`,
      ])
    stored.push(isMeant ? former : id)
  }
  return stored
}

/**
 * Makes the changes that `changesNow` returns, and asks it again if a rule has changed meanwhile: two operators who drain
 * two servers at once must both succeed.
 */
export async function updateRules(
  context: Context,
  changesNow: () => Promise<readonly RuleChange[]>,
  wording?: Wording,
): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    const changes = await changesNow()
    try {
      return await changeRules(context, changes, { wording })
    } catch (error) {
      const isConflict =
        error instanceof CommandError &&
        error.status === 409 &&
        !['NO_ROOM', 'ROLLOUT_RUNNING'].includes(error.code ?? '')
      if (!isConflict || attempt === ATTEMPTS) throw error
    }
    await pause(randomInt(PAUSE_MS_MAX))
  }
}

interface Plan {
  readonly planned: readonly Planned[]
  readonly counts: RulesChanged
  readonly warnings: readonly string[]
}

/** @throws BadRule if the leader would refuse the changes */
async function planChanges(
  context: Context,
  changes: readonly RuleChange[],
  existing: readonly ListedRule[] | undefined,
): Promise<Plan> {
  const { ruleKinds: kinds } = context
  const hasRemoval = changes.some(({ rule }) => rule === null)
  const leftOut = hasRemoval ? (await rulePage(context, { limit: '0' })).faults : []
  const faults = new Map(leftOut.map(fault => [`${fault.kind}/${fault.id}`, fault]))
  const isLeftOut = ({ kind, id, rule }: RuleChange): boolean =>
    rule === null && faults.has(`${kind}/${id}`)
  const valid = changes
    .filter(change => !isLeftOut(change))
    .map(change => ({ ...change, id: parseId(kindNamed(kinds, change.kind), change.id) }))
  const rights = context.preview ? await ownRights(context) : null
  const stored = storedRules(
    await withGroups(context, valid, existing ?? (await readTouched(context, valid))),
  )
  // Lists leave out the rules of others, but a request for one of them is refused.
  for (const { kind, id } of rights ? valid.slice(0, SINGLE_READS_MAX) : [])
    await rulePage(context, { kind, id })
  // Otherwise the leader reviews the changes, with all rules of their kind.
  function* reviewerOf(kind: RuleKind): ReturnType<StoredRules['reviewerOf']> {
    return context.preview && kind.reviewer
      ? yield* introduce(kind.reviewer(), stored.all(kind))
      : undefined
  }
  const plan = new ChangePlan({ ...stored, kinds, faults, reviewerOf }, 0, Date.now(), rights)
  for (const change of [...valid, ...changes.filter(isLeftOut)]) plan.add(change)
  const counts = finish(plan.finish())
  if (plan.writes.size > URGENT_CHANGES_MAX) {
    const { room } = await rulePage(context, { limit: '0' })
    // This agent may not have heard of a zone that the leader knows.
    const isKnown = room !== undefined && (room.gateway !== '' || context.preview)
    if (isKnown) finish(checkRoom({ ...stored, kinds }, plan.writes, room))
  }
  const touched = new Map(valid.map(change => [`${change.kind}/${change.id}`, change]))
  const planned = [...touched].map(([name, { kind, id }]): Planned => {
    const before = stored.stored(kindNamed(kinds, kind)).get(id)?.rule ?? null
    const after = plan.writes.get(name)
    return { kind, id, before, after: after === undefined ? before : after }
  })
  const dropped = changes
    .filter(isLeftOut)
    .map(({ kind, id }) => ({ kind, id, before: null, after: null, isInvalid: true }))
  return { planned: [...planned, ...dropped], counts, warnings: plan.warnings }
}

/** Null: no scopes limit the command's token. */
async function ownRights(context: Context): Promise<RuleRights | null> {
  const scopes = await ownScopes(context)
  if (scopes === null) return null
  const { members } = await context.client.get<{ members: MemberAddresses[] }>(
    '/v1/cluster/members',
  )
  return new RuleRights(scopes, members)
}

/** The rules that the changes name, and those with which they could conflict. */
async function readTouched(
  context: Context,
  changes: readonly RuleChange[],
): Promise<ListedRule[]> {
  const related = context.ruleKinds.filter(({ conflict }) => conflict).map(({ name }) => name)
  const touched = changes.map(({ kind }) => kind)
  const whole = new Set([
    ...(touched.some(kind => related.includes(kind)) ? related : []),
    ...(changes.length > SINGLE_READS_MAX ? touched : []),
    ...context.ruleKinds
      .filter(({ name, reviewer }) => context.preview && reviewer && touched.includes(name))
      .map(({ name }) => name),
  ])
  const queries: Query[] = [
    ...[...whole].map(kind => ({ kind })),
    ...changes.filter(({ kind }) => !whole.has(kind)).map(({ kind, id }) => ({ kind, id })),
  ]
  return (await Promise.all(queries.map(query => listRules(context, query)))).flat()
}

/** Adds the groups if a rule is limited. A preview of a group's removal needs all rules, which may be limited to it. */
async function withGroups(
  context: Context,
  changes: readonly RuleChange[],
  rules: readonly ListedRule[],
): Promise<readonly ListedRule[]> {
  if (context.preview && changes.some(({ kind, rule }) => kind === GROUP_KIND && rule === null))
    return listRules(context, {})
  const isLimited = [changes, rules].some(some => some.some(({ rule }) => rule?.group))
  return isLimited ? [...rules, ...(await listRules(context, { kind: GROUP_KIND }))] : rules
}

function storedRules(rules: readonly ListedRule[]): Pick<StoredRules, 'stored' | 'all'> {
  const byKind = new Map<string, Map<string, ListedRule>>()
  for (const listed of rules) {
    byKind.set(listed.kind, (byKind.get(listed.kind) ?? new Map()).set(listed.id, listed))
  }
  return {
    stored: ({ name }) => byKind.get(name) ?? new Map(),
    all<Rule extends CommonFields>({ name }: RuleKind<Rule>): ReadonlyMap<string, Rule> {
      const active = rules.filter(({ kind, rule }) => kind === name && !rule.off)
      return new Map(active.map(({ id, rule }) => [id, rule as Rule]))
    },
  }
}
