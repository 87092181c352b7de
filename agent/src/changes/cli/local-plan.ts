/** Plans changes in the command, with the leader's code: to describe an import, and for older-leader.ts. */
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

/** For more changes, all rules of their kind are read. */
const SINGLE_READS_MAX = 20

export interface LocalPlan {
  readonly plan: ChangePlan
  readonly counts: RulesChanged
}

/**
 * Null if the changes look invalid: the leader decides then, since it may be of another version.
 * @param existing all rules that the changes touch, if the caller has read them
 * @throws CommandError instead in a preview, and if they do not fit into nginx's memory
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
  // Lists leave out the rules of others, but a request for one of them is refused.
  for (const { kind, id } of rights ? valid.slice(0, SINGLE_READS_MAX) : [])
    await rulePage(context, { kind, id })
  const snapshot = snapshotOf(kinds, byKind(listed), faults)
  // The leader reviews a write, with all rules of its kind.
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

/** Null: no scopes limit the command's token. */
async function ownRights(context: Context): Promise<RuleRights | null> {
  const scopes = await ownScopes(context)
  if (scopes === null) return null
  const { members } = await context.client.get<{ members: MemberAddresses[] }>(
    '/v1/cluster/members',
  )
  return new RuleRights(scopes, members)
}

/** The rules that the changes name, those with which they could conflict, and those that guards read. */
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

/** Adds the groups and labels if a rule is limited. A preview of a group's removal needs all rules, which may be limited to it. */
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

/** An older agent lacks some kinds, and a token may not read all. */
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
