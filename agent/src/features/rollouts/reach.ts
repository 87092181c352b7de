/** Determines whose traffic a write of rules affects, and whether the write must pass at once. Pure. */

import { splitName } from '../../changes/plan/validation.ts'
import type { StagedWrite } from '../../changes/staging/staged.ts'
import type { Work } from '../../lib/work.ts'
import type { ChangedObject } from '../../model/history/api-types.ts'
import { outlineOf } from '../../model/history/words.ts'
import { isWildcard } from '../../model/host-names.ts'
import { isHuge } from '../../model/network.ts'
import type { CommonFields } from '../../model/rules/api-types.ts'
import type { RuleKind, RuleView } from '../../model/rules/kind.ts'
import { namesOf } from '../../model/sites/parts.ts'
import type { Site } from '../../model/sites/site.ts'
import { ALL, SUBJECTS_MAX } from './comparison.ts'
import type { RolloutRecord } from './store.ts'

type Write = Pick<StagedWrite<unknown>, 'writes' | 'before'>
type Rules = RuleView & { readonly kinds: readonly RuleKind[] }
type Reach = Pick<RolloutRecord, 'summary' | 'sites' | 'pools' | 'needs' | 'needsReload'>

/** These kinds stop an attack, close a site, hold the cluster's own findings, or say where rules apply. */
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

/** Whether the write passes at once although stages are the default. A ban of nearly everybody does not. */
export function* isUrgent({ writes }: Write): Work<boolean> {
  for (const [name, rule] of writes) {
    const [kind, id] = splitName(name)
    if (!URGENT_KINDS.includes(kind) || (kind === 'deny' && rule !== null && isHuge(id)))
      return false
    yield 0.1
  }
  return true
}

export function* reachOf({ writes, before }: Write, rules: Rules): Work<Reach> {
  const subjects = new Subjects(rules)
  const objects: ChangedObject[] = []
  let needsReload = false
  for (const [name, after] of writes) {
    const [kindName, id] = splitName(name)
    const kind = rules.kinds.find(each => each.name === kindName)
    const old = before(name)
    objects.push({ kind: kindName, id, before: old && {}, after: after && {} })
    needsReload ||= kind?.needsReload === true
    for (const rule of [old, after]) if (kind && rule) subjects.add(kind, id, rule, after !== null)
    yield 1
  }
  return { summary: outlineOf(objects).summary, needsReload, ...subjects.result() }
}

class Subjects {
  readonly #sites = new Set<string>()
  readonly #pools = new Set<string>()
  readonly #needs = new Map<string, readonly string[]>()
  /** The id of the stored site for each of its names. */
  readonly #storedSites = new Map<string, string>()
  #isEverywhere = false

  constructor(rules: Rules) {
    const kind = rules.kinds.find(({ name }) => name === 'site')
    for (const [id, site] of kind ? rules.all(kind) : [])
      for (const name of namesOf(id, site as Site)) this.#storedSites.set(name, id)
  }

  add(kind: RuleKind, id: string, rule: CommonFields, stays: boolean): void {
    if (this.#sites.size + this.#pools.size > SUBJECTS_MAX) return
    if (kind.name === 'site') this.#addSite(id)
    else if (kind.name === 'pool') this.#addPools([id], stays)
    else if (kind.name === 'canary')
      this.#addPools([id, (rule as { readonly to: string }).to], true)
    else this.#addHosts(kind.scope?.kind === 'site' ? kind.scope.names(id, rule) : [])
  }

  result(): Pick<Reach, 'sites' | 'pools' | 'needs'> {
    if (this.#sites.size + this.#pools.size > SUBJECTS_MAX)
      return { sites: null, pools: [], needs: [[ALL]] }
    const needs = this.#needs.size > 0 ? [...this.#needs.values()] : [[ALL]]
    return { sites: this.#isEverywhere ? null : [...this.#sites], pools: [...this.#pools], needs }
  }

  #addSite(name: string): void {
    this.#sites.add(name)
    this.#need([`site ${name}`])
  }

  #addPools(names: readonly string[], needsTraffic: boolean): void {
    for (const name of names) this.#pools.add(name)
    if (needsTraffic) this.#need(names.map(name => `pool ${name}`))
  }

  /** A host that is no site may be any name of one of the operator's own servers. */
  #addHosts(hosts: readonly string[]): void {
    const sites = hosts.map(host => this.#storedSites.get(host) ?? (isWildcard(host) ? null : host))
    this.#isEverywhere ||= hosts.length === 0 || hosts.some(host => !this.#storedSites.has(host))
    if (sites.length === 0 || sites.includes(null)) this.#need([ALL])
    for (const site of sites) if (site !== null) this.#addSite(site)
  }

  #need(subjects: readonly string[]): void {
    this.#needs.set(subjects.join(), subjects)
  }
}
