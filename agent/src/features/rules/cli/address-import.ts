/** Implements `deny import` and `allow import`. */

import { readList } from '../../../changes/cli/address-files/input.ts'
import type { List } from '../../../changes/cli/address-files/meaning.ts'
import type { ListOptions } from '../../../changes/cli/address-files/read.ts'
import {
  type Importer,
  type ImportOptions,
  importRules,
  type Rules,
} from '../../../changes/cli/import.ts'
import { RuleRights } from '../../../changes/plan/rights.ts'
import { firstLines } from '../../../cli/changes.ts'
import type { Context } from '../../../cli/context.ts'
import { ownScopes } from '../../../cli/own-scopes.ts'
import { isHuge, parseNetwork, shareOf } from '../../../model/network.ts'
import type { ListedRule, RuleFields } from '../../../model/rules/api-types.ts'
import { DENY } from '../kinds/address-lists.ts'
import { type InternalOptions, withoutInternal } from './internal-networks.ts'

export type AddressImportOptions = ImportOptions &
  ListOptions &
  InternalOptions & { readonly everyone?: boolean }

/** The whole internet in each family. All public IPv6 addresses are in 2000::/3. */
const INTERNET = { IPv4: '0.0.0.0/0', IPv6: '2000::/3' }

/**
 * The tolerance for a ban's expiry time. Two listings of the same ban differ by the time that each
 * took to get here.
 */
const DRIFT_MS = { min: 2_000, max: 300_000, ofRemaining: 0.05 }

export async function importList(
  context: Context,
  kind: List,
  file: string,
  given: AddressImportOptions,
): Promise<void> {
  const { entries, isAllDecisions } = await readList(context, file, kind, given)
  // One odd decision must not hold back all later bans. If none is understood, something else is wrong.
  const isFeed = isAllDecisions && (entries.length === 0 || entries.some(({ fault }) => !fault))
  const options = isFeed ? { ...given, skipInvalid: true, isFeed } : given
  const importer: Importer = {
    kind,
    isTransient: isFeed,
    combine: (first, second) => (outlasts(second, first) ? second : first),
    async admit(rules, existing) {
      if (kind === 'allow') {
        await context.checks.warnOrRefuse(wideFamilies(rules, options), '--everyone')
        return rules
      }
      const admitted = await withoutInternal(context, rules, existing, options)
      return existing === null ? admitted : withoutForeign(context, admitted, existing, isFeed)
    },
    arrange: (rules, existing) => withoutWeaker(rules, existing, options.for === undefined),
  }
  await importRules(context, importer, entries, options)
}

/**
 * A token with scopes leaves the bans of other sources as they are. The next import adds such an
 * address once its ban has ended.
 * @param skipsAll whether to also skip networks that are too large for the token to ban
 */
async function withoutForeign(
  context: Context,
  rules: Rules,
  existing: readonly ListedRule[],
  skipsAll: boolean,
): Promise<Rules> {
  const scopes = await ownScopes(context)
  if (scopes === null) return rules
  const rights = new RuleRights(scopes, [])
  const stored = new Map(existing.map(({ id, rule }) => [id, rule]))
  const kept = new Map(rules)
  const lines = [] as string[]
  for (const [id, rule] of rules) {
    const old = stored.get(id)
    const isForeign = old && !rights.owns(DENY, id, old) && mayReplace(rule, old)
    if (!isForeign && !(skipsAll && isHuge(id) && !rights.owns(DENY, id, rule))) continue
    kept.delete(id)
    lines.push(`skipped: ${isForeign ? foreignNote(id, old) : `this token lacks deny:${id}`}`)
  }
  for (const line of firstLines(lines)) context.stderr.write(`${line}\n`)
  return kept
}

export function foreignNote(id: string, { source, expires }: RuleFields): string {
  const owner = source === undefined ? 'an admin' : `the source ${source}`
  return `${id} has a ban of ${owner}${expires ? ` until ${expires}` : ''}, which this token may not replace`
}

/**
 * Warns if an allow list covers half of the internet. Such a list would switch off all bans and
 * limits, and open what only allowed addresses may see.
 */
function wideFamilies(rules: Rules, { everyone, countOnly }: AddressImportOptions): string[] {
  const networks = everyone || countOnly ? [] : [...rules.keys()].map(id => parseNetwork(id))
  return Object.entries(INTERNET).flatMap(([family, whole]) => {
    const share = shareOf(parseNetwork(whole), networks)
    return share < 0.5
      ? []
      : `the list allows ${Math.round(100 * share)} % of all ${family} addresses`
  })
}

function outlasts(rule: RuleFields, other: RuleFields): boolean {
  const end = ({ expires }: RuleFields) =>
    expires ? Date.parse(expires) : Number.POSITIVE_INFINITY
  return !rule.dryRun === !other.dryRun ? end(rule) > end(other) : !rule.dryRun
}

/**
 * Whether a new entry may replace a stored one. A ten-minute ban by fail2ban must not replace the
 * operator's permanent ban, nor may a count-only entry or an entry for one group. A stored rule for
 * another group is replaced, since the new one would otherwise not be active.
 */
export function mayReplace(rule: RuleFields, old: RuleFields | undefined): boolean {
  if (old === undefined) return true
  const { source } = rule
  const { source: owner } = old
  if (source !== undefined && source === owner) return true
  if (rule.group === old.group) return outlasts(rule, old)
  return old.group !== undefined && (!rule.dryRun || old.dryRun === true)
}

function withoutWeaker(rules: Rules, existing: readonly ListedRule[], mayDrift: boolean): Rules {
  const old = new Map(existing.map(({ id, rule }) => [id, rule]))
  const kept = new Map<string, RuleFields>()
  for (const [id, read] of rules) {
    const rule = mayDrift ? withStoredEnd(read, old.get(id)) : read
    if (mayReplace(rule, old.get(id))) kept.set(id, rule)
  }
  return kept
}

/**
 * Keeps the stored expiry time if the new one is nearly the same. A list that gives the time left
 * names a slightly different end on each import, which would rewrite every rule.
 */
function withStoredEnd(rule: RuleFields, old: RuleFields | undefined): RuleFields {
  if (rule.expires === undefined || old?.expires === undefined) return rule
  const endMs = Date.parse(old.expires)
  const { min, max, ofRemaining } = DRIFT_MS
  const driftMs = Math.min(max, Math.max(min, ofRemaining * (endMs - Date.now())))
  const isSame = Math.abs(Date.parse(rule.expires) - endMs) <= driftMs
  return isSame ? { ...rule, expires: old.expires } : rule
}
