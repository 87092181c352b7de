/**
 * Manages the pools that belong to sites, for `raft-nginx apply` (plan.ts). A site that lists its
 * backends itself (`to: 10.0.0.1:80`) gets pools of its own, whose field `site` names it. No file
 * owns such a pool: it is created and removed together with its site.
 *
 * An entry is one site, pool or rule of the file. A file owns the rules that it has written, and
 * their field `applied` names that file. `RulesByKind` is a function that returns the rules of a
 * kind by id.
 */
import type { RuleChange } from '../model/rules/api-types.ts'
import { poolsOf } from '../model/sites/parts.ts'
import { isPoolNameOf } from '../model/sites/pool-names.ts'
import { endedCanaries } from '../site/commands.ts'
import { type RulesByKind, withChangesApplied } from './declared.ts'
import type { Entry } from './file/entries.ts'
import type { OwnedRule } from './marks.ts'
import { entryKey } from './wanted.ts'

/** Returns the ids of the pools that sites, canaries or registered backends use. */
function usedPools(stored: RulesByKind): Set<string> {
  const ofSites = [...stored('site').values()].flatMap(({ rule }) => poolsOf(rule))
  const ofCanaries = [...stored('canary').values()].flatMap(({ id, rule: { to } }) => [
    id,
    String(to),
  ])
  return new Set([...ofSites, ...ofCanaries, ...stored('registered').keys()])
}

/**
 * Returns changes that turn a pool of the file into a site's own pool. That is needed if a user
 * deletes a pool from `pools:` and lists its backends in a site instead, and the site's own pool
 * would get the same name.
 * @param ownedRules the stored rules that the file owns, by `kind/id`
 */
export function poolHandoversToSites(
  entries: readonly Entry[],
  ownedRules: ReadonlyMap<string, OwnedRule>,
  before: RulesByKind,
): RuleChange[] {
  const named = new Set(entries.map(entryKey))
  const sites = entries.filter(({ section }) => section.kind.name === 'site')
  return [...before('pool').values()].flatMap(({ id, rule }) => {
    const isDropped = ownedRules.has(`pool/${id}`) && !named.has(`pool/${id}`)
    // Find the site whose own pool could have this name.
    const site = isDropped && sites.find(entry => isPoolNameOf(entry.id, id))
    return site ? { kind: 'pool', id, rule: { ...rule, site: site.id } } : []
  })
}

/**
 * Returns the removals of the canaries that end with the changes of sites, unless the file lists them.
 * @param otherChanges the other changes of the plan
 * @param named the `kind/id` of every entry of the file
 */
export function endedCanaryRemovals(
  otherChanges: readonly RuleChange[],
  named: ReadonlySet<string>,
  before: RulesByKind,
): RuleChange[] {
  const remaining = withChangesApplied(before, otherChanges)('canary')
  return otherChanges
    .filter(({ kind }) => kind === 'site')
    .flatMap(({ id, rule }) => endedCanaries(id, rule, before))
    .filter(id => remaining.has(id) && !named.has(`canary/${id}`))
    .map(id => ({ kind: 'canary', id, rule: null }))
}

/**
 * Returns the removals of the pools that belong to a site, once neither that site nor anything else
 * uses them.
 * @param otherChanges the other changes of the plan
 * @param named the `kind/id` of every entry of the file
 */
export function unusedPoolRemovals(
  otherChanges: readonly RuleChange[],
  named: ReadonlySet<string>,
  before: RulesByKind,
): RuleChange[] {
  const used = usedPools(withChangesApplied(before, otherChanges))
  const changedSites = new Map(
    otherChanges.flatMap(({ kind, id, rule }) => (kind === 'site' ? [[id, rule]] : [])),
  )
  return [...before('pool').values()].flatMap(({ id, rule: { site, applied } }) => {
    // `newSite` is null if the plan removes the site, and undefined if the plan does not include
    // it.
    const newSite = changedSites.get(String(site))
    const wasUsed =
      newSite !== undefined && poolsOf(before('site').get(String(site))?.rule ?? {}).includes(id)
    if (!wasUsed || applied || named.has(`pool/${id}`) || poolsOf(newSite ?? {}).includes(id))
      return []
    return used.has(id) ? [] : { kind: 'pool', id, rule: null }
  })
}
