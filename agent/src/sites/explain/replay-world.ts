/**
 * Builds a `RulesVersion`: the sites and rules as they are before or after a change that is not
 * stored yet. The replay (replay-effect.ts, replay-latest.ts) explains recent requests against such
 * versions.
 *
 * `explain` reads a `World`, the rules and state of one gateway. A version builds a `World` for
 * each host name. That `World` has only the site with this name, on a gateway without any faults.
 */

import { finish } from '../../lib/pure/work.ts'
import { CompiledRules } from '../changes/active/gateway-view.ts'
import type { RuleDiff } from '../changes/guards/guard.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import type { CommonFields } from '../model/rules/api-types.ts'
import { SiteNames } from '../model/sites/names.ts'
import type { Site } from '../model/sites/site.ts'
import { SITE } from '../site/feature.ts'
import type { World } from './world.ts'

export type StoredRules = Pick<RuleBook, 'kinds' | 'all'>

export interface RulesVersion {
  /** Whether an `allow` rule exempts some addresses from maintenance. */
  readonly hasAllowRules: boolean
  /** Returns the site that gets the requests for a host name. */
  siteFor(host: string): readonly [id: string, site: Site] | undefined
  worldFor(host: string): World
}

/** By default these kinds of rule apply to a request before its site does, in this order. */
const DEFAULT_KINDS = ['maintenance', 'redirect']
/**
 * If a kind has more stored rules than this, only its changed rules are compiled. The unchanged
 * rules can be left out, because the replayed requests have already passed them.
 */
const RULES_MAX = 2_000

/**
 * The parts of a `World` that are the same in every replay. Every name has a certificate. There are
 * no pools, so every request for a backend ends with the reason `no-server`. The buckets of all
 * rate limits are empty (`debtOf`), and nginx is not behind the stored rules (`lag`).
 */
const FIXED_WORLD = {
  gateway: '',
  ports: { http: 80, https: 443 },
  siteProblems: [],
  ownServers: [],
  lag: null,
  rule: () => null,
  debtOf: () => 0,
  serversOf: () => [],
  certificateFor: (name: string) => ({ name, issuer: '', notAfter: 0 }),
  certificateOf: () => '',
} as const

interface VersionOptions {
  readonly side: 'before' | 'after'
  /**
   * The group of gateways to which the change is limited, or null. Unchanged rules of other groups
   * are left out.
   */
  readonly group: string | null
  /**
   * The kinds of rule that apply, in their order. A `World` calls them steps. Default:
   * `DEFAULT_KINDS`.
   */
  readonly steps?: readonly string[]
}

export function buildRulesVersion(
  stored: StoredRules,
  changes: readonly RuleDiff[],
  options: VersionOptions,
): RulesVersion {
  const { steps: kindNames = DEFAULT_KINDS } = options

  // Compile the rules to the rows that the njs script reads from nginx's shared memory.
  // `compiled.active` holds the rules that are compiled.
  const kinds = stored.kinds.filter(({ name }) => name === 'allow' || kindNames.includes(name))
  const compiled = new CompiledRules(kinds)
  const allChanges = [...changes, ...changes.flatMap(derivedChanges)]
  for (const kind of kinds) {
    const storedRules = stored.all(kind)
    const kept = storedRules.size > RULES_MAX ? [] : [...storedRules]
    const rules = new Map(
      kept.filter(([, { group }]) => (group ?? options.group) === options.group),
    )
    for (const [id, rule] of applyRuleChanges(rules, kind, allChanges, options))
      compiled.active.set(kind, id, rule)
  }
  finish(compiled.compile(new Map()))
  const sites = applyRuleChanges(new Map(stored.all(SITE)), SITE, changes, options)

  const kindsWithRules = kindNames.filter(name => compiled.active.all({ name }).size > 0)
  // The row `#` lists the kinds of rule that the script applies.
  const row = (name: string): string | undefined =>
    name === '#'
      ? kindNames.join(' ')
      : kinds.map(kind => compiled.rowsOf(kind).rows.get(name)).find(text => text !== undefined)

  const names = new SiteNames(sites)
  const catchAll = [...sites.keys()].filter(id => sites.get(id)?.catchAll).sort()[0]
  const siteFor: RulesVersion['siteFor'] = host => {
    const id = names.siteOf(host) ?? catchAll ?? ''
    const site = sites.get(id)
    return site && [id, site]
  }
  return {
    hasAllowRules: compiled.active.all({ name: 'allow' }).size > 0,
    siteFor,
    worldFor(host) {
      const found = siteFor(host)
      return { ...FIXED_WORLD, steps: kindsWithRules, row, sites: new Map(found && [found]) }
    },
  }
}

/**
 * Sets each changed rule of one kind in `rules` to its state before or after the change, as `side`
 * says. A rule that is switched off counts as deleted.
 */
function applyRuleChanges<Rule extends CommonFields>(
  rules: Map<string, Rule>,
  { name }: { readonly name: string },
  changes: readonly RuleDiff[],
  { side }: VersionOptions,
): Map<string, Rule> {
  for (const { id, [side]: rule } of changes.filter(({ kind }) => kind === name)) {
    if (rule === null || rule.off) rules.delete(id)
    else rules.set(id, rule as Rule)
  }
  return rules
}

/**
 * Some options of a site, such as maintenance, are carried out by rules that are derived from the
 * site. This function turns the change of a site into the changes of its derived rules.
 */
export function derivedChanges({ kind, id, before, after }: RuleDiff): RuleDiff[] {
  // A derived rule is a tuple of kind, id and rule.
  const rulesOf = (site: Site | null) =>
    kind === SITE.name && site && !site.off ? (SITE.derive?.(site, id) ?? []) : []
  const oldRules = rulesOf(before)
  const newRules = rulesOf(after)
  return [...oldRules, ...newRules].map(([kindName, ruleId]) => {
    const find = (rules: typeof oldRules) =>
      rules.find(([ownKind, ownId]) => ownKind === kindName && ownId === ruleId)?.[2] ?? null
    return { kind: kindName, id: ruleId, before: find(oldRules), after: find(newRules) }
  })
}
