/**
 * Plans changes inside the command, with the leader's code. This serves to describe an import, and
 * older-leader.ts uses it.
 */
import { CommandError, EXIT, failure } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { ownScopes } from '../../cli/own-scopes.ts'
import { finish, type Work } from '../../lib/work.ts'
import type { ListedRule, RuleChange, RulesChanged } from '../../model/rules/api-types.ts'
import { GATEWAY_KIND, GROUP_KIND } from '../../model/rules/groups.ts'
import { ChangePlan, type StoredRules } from '../plan/change-plan.ts'
import type { MemberAddresses } from '../plan/guarded-servers.ts'
import { RuleRights } from '../plan/rights.ts'
import { checkRoom, NoRoom, URGENT_CHANGES_MAX } from '../plan/room.ts'
import { snapshotOf } from '../plan/snapshot.ts'
import { BadRule, kindNamed, parseId } from '../plan/validation.ts'
import { listRules, type Query, rulePage } from './list-rules.ts'

/**
 * Up to this many rules are read one by one. For more changes, all rules of their kind are read.
 */
const SINGLE_READS_MAX = 20

export interface LocalPlan {
  readonly plan: ChangePlan
  readonly counts: RulesChanged
}

/**
 * Returns the plan, or null if the changes look invalid. The leader then decides, since it may run
 * another version.
 * @param existing all rules that the changes touch, if the caller has read them
 * @throws CommandError for invalid changes in a preview, and for changes that do not fit into
 * nginx's memory
 */
export async function planLocally(
  context: Context,
  changes: readonly RuleChange[],
  existing?: readonly ListedRule[],
): Promise<LocalPlan | null> {
  try {
    return await planOf(context, changes, existing)
  } catch (error) {
    const isRefusal =
      error instanceof BadRule || (error instanceof CommandError && error.exitCode === EXIT.failed)
    if (isRefusal && !context.preview && !(error instanceof NoRoom)) return null
    throw error instanceof BadRule ? failure(error.message) : error
  }
}

async function planOf(
  context: Context,
  changes: readonly RuleChange[],
  existing: readonly ListedRule[] | undefined,
): Promise<LocalPlan> {
  const { ruleKinds: kinds, preview } = context
  const hasRemoval = changes.some(({ rule }) => rule === null)
  const faults = hasRemoval ? (await rulePage(context, { limit: '0' })).faults : []
  const unreadable = new Set(faults.map(({ kind, id }) => `${kind}/${id}`))
  const valid = changes
    .filter(({ kind, id, rule }) => rule !== null || !unreadable.has(`${kind}/${id}`))
    .map(change => ({ ...change, id: parseId(kindNamed(kinds, change.kind), change.id) }))
  const rights = preview ? await ownRights(context) : null
  const listed = await withGroups(context, valid, existing ?? (await readTouched(context, valid)))
  // A listing silently omits rules that the token may not read, but a request for one such rule is
  // refused.
  for (const { kind, id } of rights ? valid.slice(0, SINGLE_READS_MAX) : [])
    await rulePage(context, { kind, id })
  const snapshot = snapshotOf(kinds, byKind(listed), faults)
  // Only a preview runs the reviewers here. For a write, the leader runs them with all rules of the
  // kind.
  const stored: StoredRules = preview ? snapshot : { ...snapshot, reviewerOf: noReviewer }
  const plan = new ChangePlan(stored, 0, Date.now(), rights)
  for (const change of changes) plan.add(change)
  const counts = finish(plan.finish())
  if (plan.writes.size > URGENT_CHANGES_MAX) {
    const { room } = await rulePage(context, { limit: '0' })
    // This agent may not have heard of a zone that the leader knows.
    const isKnown = room !== undefined && (room.gateway !== '' || preview)
    if (isKnown) finish(checkRoom(stored, plan.writes, room))
  }
  return { plan, counts }
}

function* noReviewer(): Work<undefined> {
  yield 0
}

/** Returns the rights of the command's token, or null if no scopes limit it. */
async function ownRights(context: Context): Promise<RuleRights | null> {
  const scopes = await ownScopes(context)
  if (scopes === null) return null
  const { members } = await context.client.get<{ members: MemberAddresses[] }>(
    '/v1/cluster/members',
  )
  return new RuleRights(scopes, members)
}

/**
 * Reads the rules that the changes name, the rules with which they could conflict, and the rules
 * that guards need.
 */
async function readTouched(
  context: Context,
  changes: readonly RuleChange[],
): Promise<ListedRule[]> {
  const related = context.ruleKinds.filter(({ conflict }) => conflict).map(({ name }) => name)
  const touched = [...new Set(changes.map(({ kind }) => kind))]
  const hasBackends = touched.includes('pool') || touched.includes('registered')
  const whole = new Set([
    ...(hasBackends || touched.some(kind => related.includes(kind)) ? related : []),
    ...(changes.length > SINGLE_READS_MAX ? touched : []),
    ...context.ruleKinds
      .filter(({ name, reviewer }) => context.preview && reviewer && touched.includes(name))
      .map(({ name }) => name),
  ])
  const queries: Query[] = [
    ...[...whole].map(kind => ({ kind })),
    ...changes.filter(({ kind }) => !whole.has(kind)).map(({ kind, id }) => ({ kind, id })),
  ]
  if (hasBackends) queries.push({ kind: 'registered' })
  return (await Promise.all(queries.map(query => listIfKnown(context, query)))).flat()
}

/**
 * Adds the groups and labels if a rule is limited to a group. A preview of a group's removal needs
 * all rules, which may be limited to it.
 */
async function withGroups(
  context: Context,
  changes: readonly RuleChange[],
  rules: readonly ListedRule[],
): Promise<readonly ListedRule[]> {
  if (context.preview && changes.some(({ kind, rule }) => kind === GROUP_KIND && rule === null))
    return listRules(context, {})
  const isLimited = [changes, rules].some(some => some.some(({ rule }) => rule?.group))
  if (!isLimited) return rules
  const more = [GROUP_KIND, GATEWAY_KIND].map(kind => listIfKnown(context, { kind }))
  return [...rules, ...(await Promise.all(more)).flat()]
}

/** Treats a kind as empty if an older agent does not know it, or if the token may not read it. */
function listIfKnown(context: Context, query: Query): Promise<ListedRule[]> {
  return listRules(context, query).catch((error: unknown) => {
    const isUnknown = error instanceof CommandError && [400, 403].includes(error.status ?? 0)
    if (isUnknown && query.id === undefined) return []
    throw error
  })
}

function byKind(rules: readonly ListedRule[]): (kind: string) => ReadonlyMap<string, ListedRule> {
  const kinds = new Map<string, Map<string, ListedRule>>()
  for (const listed of rules)
    kinds.set(listed.kind, (kinds.get(listed.kind) ?? new Map()).set(listed.id, listed))
  return kind => kinds.get(kind) ?? new Map()
}
