/**
 * Inspects a write of rules for stager.ts. If changes are staged by default, `isUrgent` says
 * whether a write may skip the stages. `findAffectedTraffic` returns the sites and pools whose
 * traffic the rollout must watch.
 *
 * For example, a change of the site `shop.example` gives this result:
 *
 *     { sites: ['shop.example'], pools: [], needs: [['site shop.example']], … }
 *
 * `sites: null` means all traffic. Each entry of `needs` lists "subjects" (`site NAME`,
 * `pool NAME`, or `ALL_TRAFFIC` for all traffic) that together must get enough requests before a
 * stage can pass.
 */

import { forEachInTurns } from '../../lib/os/turns.ts'
import { outlineOf } from '../../types/change-words.ts'
import type { ChangedObject } from '../../types/changes.ts'
import { splitName } from '../changes/plan/validation.ts'
import type { StagedWrite } from '../changes/staging/staged.ts'
import { isWildcard } from '../model/host-names.ts'
import { isHuge } from '../model/network.ts'
import type { CommonFields } from '../model/rules/api-types.ts'
import type { RuleKind, RuleView } from '../model/rules/kind.ts'
import { namesOf } from '../model/sites/parts.ts'
import type { Site } from '../model/sites/site.ts'
import { ALL_TRAFFIC, SUBJECTS_MAX } from './comparison.ts'
import type { RolloutRecord } from './store.ts'

/**
 * `writes` has the new rules by `kind/id`, with null for a deletion. `before` returns a stored
 * rule.
 */
type Write = Pick<StagedWrite<unknown>, 'writes' | 'before'>
type Rules = RuleView & { readonly kinds: readonly RuleKind[] }
type AffectedTraffic = Pick<RolloutRecord, 'summary' | 'sites' | 'pools' | 'needs' | 'needsReload'>

/**
 * Rules of these kinds must not wait: they stop an attack, close a site, purge the cache, record
 * the state of backends, or define the groups of gateways.
 */
const URGENT_KINDS = [
  'deny',
  'allow',
  'maintenance',
  'purge',
  'health',
  'registered',
  'gateway',
  'group',
]

/**
 * Whether the write has only rules of urgent kinds. A ban of a huge network is not urgent, because
 * it may lock out nearly everybody.
 */
export function isUrgent({ writes }: Write): boolean {
  for (const [name, rule] of writes) {
    const [kind, id] = splitName(name)
    if (!URGENT_KINDS.includes(kind) || (kind === 'deny' && rule !== null && isHuge(id)))
      return false
  }
  return true
}

export async function findAffectedTraffic(
  { writes, before }: Write,
  rules: Rules,
): Promise<AffectedTraffic> {
  const subjects = new SubjectCollector(rules)
  const objects: ChangedObject[] = []
  let needsReload = false
  await forEachInTurns(writes, ([name, after]) => {
    const [kindName, id] = splitName(name)
    const kind = rules.kinds.find(candidate => candidate.name === kindName)
    const oldRule = before(name)
    // The summary only needs to know whether the rule exists before and after the write, so `{}`
    // takes the place of the rule's content.
    objects.push({ kind: kindName, id, before: oldRule && {}, after: after && {} })
    needsReload ||= kind?.needsReload === true
    for (const rule of [oldRule, after])
      if (kind && rule) subjects.add(kind, id, rule, after !== null)
  })
  // The summary is a text such as `changed site shop.example`.
  return { summary: outlineOf(objects).summary, needsReload, ...subjects.result() }
}

/** Collects the sites and pools that the rules of a write affect. */
class SubjectCollector {
  readonly #sites = new Set<string>()
  readonly #pools = new Set<string>()
  readonly #needs = new Map<string, readonly string[]>()
  /** The id of the stored site for each of its names. */
  readonly #siteIdByName = new Map<string, string>()
  /** Whether all traffic must be watched, because a rule may affect requests to any host name. */
  #isEverywhere = false

  constructor(rules: Rules) {
    const kind = rules.kinds.find(({ name }) => name === 'site')
    for (const [id, site] of kind ? rules.all(kind) : [])
      for (const name of namesOf(id, site as Site)) this.#siteIdByName.set(name, id)
  }

  /** @param isKept false if the write deletes the rule. A deleted pool needs no traffic. */
  add(kind: RuleKind, id: string, rule: CommonFields, isKept: boolean): void {
    // With more than `SUBJECTS_MAX` sites and pools, only the total of all traffic is watched.
    if (this.#sites.size + this.#pools.size > SUBJECTS_MAX) return
    // A canary affects its own pool and the pool that gets a part of the requests (`to`). For other
    // kinds of rule, `scope.names` returns the host names to which the rule is limited.
    if (kind.name === 'site') this.#addSite(id)
    else if (kind.name === 'pool') this.#addPools([id], isKept)
    else if (kind.name === 'canary')
      this.#addPools([id, (rule as { readonly to: string }).to], true)
    else this.#addHosts(kind.scope?.kind === 'site' ? kind.scope.names(id, rule) : [])
  }

  result(): Pick<AffectedTraffic, 'sites' | 'pools' | 'needs'> {
    if (this.#sites.size + this.#pools.size > SUBJECTS_MAX)
      return { sites: null, pools: [], needs: [[ALL_TRAFFIC]] }
    const needs = this.#needs.size > 0 ? [...this.#needs.values()] : [[ALL_TRAFFIC]]
    return { sites: this.#isEverywhere ? null : [...this.#sites], pools: [...this.#pools], needs }
  }

  #addSite(name: string): void {
    this.#sites.add(name)
    this.#requireTraffic([`site ${name}`])
  }

  #addPools(names: readonly string[], needsTraffic: boolean): void {
    for (const name of names) this.#pools.add(name)
    if (needsTraffic) this.#requireTraffic(names.map(name => `pool ${name}`))
  }

  /**
   * Adds the host names to which a rule is limited; an empty list means all hosts. A host name that
   * belongs to no site may belong to one of the operator's own `server` blocks. Such a block may
   * count its traffic under another name, so all traffic is then watched.
   */
  #addHosts(hosts: readonly string[]): void {
    const sites = hosts.map(
      host => this.#siteIdByName.get(host) ?? (isWildcard(host) ? null : host),
    )
    this.#isEverywhere ||= hosts.length === 0 || hosts.some(host => !this.#siteIdByName.has(host))
    if (sites.length === 0 || sites.includes(null)) this.#requireTraffic([ALL_TRAFFIC])
    for (const site of sites) if (site !== null) this.#addSite(site)
  }

  #requireTraffic(subjects: readonly string[]): void {
    this.#needs.set(subjects.join(), subjects)
  }
}
