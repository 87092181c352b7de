/**
 * Plans a change of rules inside the command line, with the same code as the leader. Commands need
 * their own plan in two cases: to describe a large import, whose plan the leader does not send
 * back, and for a preview that the leader does not judge. That is a preview which cannot reach the
 * leader, whose token may only read, or which a rollout is in the way of. The command then also
 * runs the guards itself.
 */

import { CommandError, EXIT, failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { ownScopes } from '../../../cli/own-scopes.ts'
import { SystemClock } from '../../../lib/os/clock.ts'
import { finish, type Work } from '../../../lib/pure/work.ts'
import { GATEWAY_KIND, GROUP_KIND } from '../../../types/rules/groups.ts'
import type { Finding, GuardRequest } from '../../../types/rules/guards.ts'
import type { ListedRule, RuleChange, RulesChanged } from '../../model/rules/api-types.ts'
import type { RuleKind } from '../../model/rules/kind.ts'
import { GATEWAY } from '../active/groups.ts'
import type { Guard } from '../guards/guard.ts'
import { GuardRun } from '../guards/guard-run.ts'
import { ChangePlan, type StoredRules } from '../plan/change-plan.ts'
import type { MemberAddresses } from '../plan/guarded-backends.ts'
import { RuleRights } from '../plan/rights.ts'
import { checkRoom, URGENT_CHANGES_MAX } from '../plan/room.ts'
import { indexRulesByKind, rulesSnapshot } from '../plan/snapshot.ts'
import { BadRule, kindNamed, parseId } from '../plan/validation.ts'
import { fetchRulePage, listRules, type Query } from './list-rules.ts'

/**
 * Up to this many rules are read one by one. For more changes, all rules of their kind are read.
 */
const SINGLE_READS_MAX = 20

export interface LocalPlan {
  readonly plan: ChangePlan
  readonly counts: RulesChanged
}

/**
 * Returns the plan, or null if the changes look invalid. The caller then sends the changes anyway,
 * because the leader may run another version that accepts them.
 * @param existing all rules that the changes touch, if the caller has read them
 * @throws CommandError in a preview, for changes that are invalid or do not fit into nginx's memory
 */
export async function planLocally(
  context: Context,
  changes: readonly RuleChange[],
  existing?: readonly ListedRule[],
): Promise<LocalPlan | null> {
  try {
    return await buildLocalPlan(context, changes, existing)
  } catch (error) {
    const isRefusal =
      error instanceof BadRule || (error instanceof CommandError && error.exitCode === EXIT.failed)
    if (isRefusal && !context.preview) return null
    throw error instanceof BadRule ? failure(error.message) : error
  }
}

async function buildLocalPlan(
  context: Context,
  changes: readonly RuleChange[],
  existing: readonly ListedRule[] | undefined,
): Promise<LocalPlan> {
  const { ruleKinds: kinds, preview } = context

  // A stored rule that cannot be parsed can still be removed, so its id is not validated. Even an
  // empty page of rules lists such rules, in `faults`.
  const hasRemoval = changes.some(({ rule }) => rule === null)
  const faults = hasRemoval ? (await fetchRulePage(context, { limit: '0' })).faults : []
  const unreadable = new Set(faults.map(({ kind, id }) => `${kind}/${id}`))
  const normalized = changes
    .filter(({ kind, id, rule }) => rule !== null || !unreadable.has(`${kind}/${id}`))
    .map(change => ({ ...change, id: parseId(kindNamed(kinds, change.kind), change.id) }))

  const rights = preview ? await fetchTokenRights(context) : null
  const touched = existing ?? (await readRulesForPlan(context, normalized))
  const listed = await withGroups(context, normalized, touched)
  // A preview should fail if the token may not read one of the rules. A listing would silently omit
  // that rule, so request each rule by its id, which the agent refuses.
  for (const { kind, id } of rights ? normalized.slice(0, SINGLE_READS_MAX) : [])
    await fetchRulePage(context, { kind, id })

  const snapshot = rulesSnapshot(kinds, indexRulesByKind(listed), faults)
  // A reviewer checks a change against all rules of its kind, for example for redirect loops. Only
  // a preview needs that here, because the leader runs the reviewers for a write.
  const stored: StoredRules = preview ? snapshot : { ...snapshot, reviewerOf: noReviewer }
  // The second argument is the lowest serial number to give to changed rules. Serial numbers matter
  // only on the leader, so 0 will do here.
  const plan = new ChangePlan(stored, 0, Date.now(), rights)
  for (const change of changes) plan.add(change)
  // `plan.finish()` is a generator that may pause. The function `finish` runs it without pauses.
  const counts = finish(plan.finish())

  // Check that a large change fits into nginx's shared memory; for a write, the leader does that.
  // `room` holds the capacity and the used bytes of the smallest gateway's zone.
  if (preview && plan.writes.size > URGENT_CHANGES_MAX) {
    const { room } = await fetchRulePage(context, { limit: '0' })
    if (room !== undefined) finish(checkRoom(stored, plan.writes, room))
  }
  return { plan, counts }
}

/** Stands in for `reviewerOf`, so that the plan skips checks such as the one for redirect loops. */
function* noReviewer(): Work<undefined> {
  yield 0
}

/**
 * Returns the rights of the command's token, or null unless the token is limited to certain rules
 * (scopes).
 */
async function fetchTokenRights(context: Context): Promise<RuleRights | null> {
  const scopes = await ownScopes(context)
  if (scopes === null) return null
  const path = '/v1/cluster/members'
  const { members } = await context.client.get<{ members: MemberAddresses[] }>(path)
  return new RuleRights(scopes, members)
}

/**
 * Reads the rules that the plan needs: the rules that the changes name, the rules with which they
 * could conflict, and the rules that the safety checks (guards) read.
 */
async function readRulesForPlan(
  context: Context,
  changes: readonly RuleChange[],
): Promise<ListedRule[]> {
  const { ruleKinds, preview } = context
  const touched = new Set(changes.map(({ kind }) => kind))
  // Rules of the kind `registered` hold the backends that have added themselves to a pool.
  const hasBackends = touched.has('pool') || touched.has('registered')
  const mayConflict =
    hasBackends || ruleKinds.some(({ name, conflict }) => conflict && touched.has(name))
  const isReadInFull = ({ name, conflict, reviewer }: RuleKind) =>
    (mayConflict && conflict) ||
    (touched.has(name) && (changes.length > SINGLE_READS_MAX || (preview && reviewer)))
  const kindsReadInFull = new Set(ruleKinds.filter(isReadInFull).map(({ name }) => name))

  const singles = changes.filter(({ kind }) => !kindsReadInFull.has(kind))
  const queries: Query[] = [...kindsReadInFull].map(kind => ({ kind }))
  queries.push(...singles.map(({ kind, id }) => ({ kind, id })))
  if (hasBackends) queries.push({ kind: 'registered' })
  return (await Promise.all(queries.map(query => listIfAllowed(context, query)))).flat()
}

/**
 * Returns `rules`, plus the groups and the gateways' labels if any rule is limited to a group. For
 * a preview that removes a group, it returns all stored rules, because any of them may still use
 * that group.
 */
async function withGroups(
  context: Context,
  changes: readonly RuleChange[],
  rules: readonly ListedRule[],
): Promise<readonly ListedRule[]> {
  if (context.preview && changes.some(({ kind, rule }) => kind === GROUP_KIND && rule === null))
    return listRules(context, {})
  const isLimited = [changes, rules].some(list => list.some(({ rule }) => rule?.group))
  if (!isLimited) return rules
  const listings = [GROUP_KIND, GATEWAY_KIND].map(kind => listIfAllowed(context, { kind }))
  return [...rules, ...(await Promise.all(listings)).flat()]
}

/** Treats a kind as empty if the token may not read it. */
function listIfAllowed(context: Context, query: Query): Promise<ListedRule[]> {
  return listRules(context, query).catch((error: unknown) => {
    const isForbidden = error instanceof CommandError && error.status === 403
    if (isForbidden && query.id === undefined) return []
    throw error
  })
}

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

/** Runs guards as the leader would. */
export async function runGuardsLocally(
  { checks }: Context,
  plan: ChangePlan,
  guards: readonly Guard[],
  request: GuardRequest,
): Promise<Finding[]> {
  const run = new GuardRun({
    guards,
    request,
    clock: new SystemClock(),
    isStrict: () => checks.isStrict(),
    // Only a gateway with labels can be in a group.
    gateways: () => [...plan.all(GATEWAY).keys()],
  })
  for (;;) {
    const findings = await run.check(plan)
    if (findings !== null) return findings
    await run.settled()
  }
}
