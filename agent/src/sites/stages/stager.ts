/**
 * The "stager" decides whether a write of rules goes out in stages, and creates the record of its
 * rollout. The rule book calls the stager on the leader, within every write. Other writes have to
 * wait meanwhile, so the stager must be quick, and sends no requests to other members. driver.ts
 * chooses the rollout's gateways later.
 */

import { forEachInTurns } from '../../lib/os/turns.ts'
import { namesText } from '../../lib/pure/format.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { firstFault } from '../../platform/http/route.ts'
import { authorText, outlineOf } from '../../types/change-words.ts'
import type { ChangedObject } from '../../types/changes.ts'
import { STAGING_HEADER } from '../../types/staging-header.ts'
import { BadRule, splitName } from '../changes/plan/validation.ts'
import type { Author } from '../changes/rule-writer.ts'
import type { RuleEdits, Stager } from '../changes/staging/staged.ts'
import { isWildcard } from '../model/host-names.ts'
import { isHuge } from '../model/network.ts'
import type { CommonFields } from '../model/rules/api-types.ts'
import type { RuleKind, RuleView } from '../model/rules/kind.ts'
import { namesOf } from '../model/sites/parts.ts'
import { type Staging, staging } from '../model/stages/api-types.ts'
import { SITE } from '../site/feature.ts'
import { ALL_TRAFFIC, SUBJECTS_MAX } from './comparison.ts'
import { BY_ANOTHER_CHANGE, type Moves, type RolloutServices } from './moves.ts'
import { planCreation, type RolloutRecord, readDefault, readRollouts } from './store.ts'

/** An error lists at most this many gateways. */
const CHOICES_MAX = 20

export function createStager(options: RolloutServices, moves: Moves): Stager<Author> {
  const { node, book, clock } = options
  return {
    // Returns the new rollout, or null if the write goes to all gateways at once.
    async begin(write) {
      const { author } = write
      const requested = requestedStagingOf(author)
      // Without an explicit request, the cluster's default decides. An urgent write, such as a ban,
      // then skips the stages, and need not wait for that default to be read.
      if (!(requested.staged ?? !isUrgent(write))) return null
      const clusterDefault = await readDefault(node)
      if (!(requested.staged ?? clusterDefault.staged)) return null

      checkStaging(options.gatewaysIn(write.group), requested, author)
      const { seconds = clusterDefault.seconds, probes = [], expect = [], first } = requested
      // The record starts without stages and gateways. `findAffectedTraffic` adds the sites and
      // pools whose traffic the rollout must watch.
      const newRollout = planCreation(await readRollouts(node), {
        ...(await findAffectedTraffic(write, book)),
        // The rollout consists of rules, and not of config sync's files.
        of: 'rules',
        startedAt: clock.clusterMs(),
        stages: [],
        gateways: [],
        author: authorText(author.origin.author),
        // The accessor is the public id of the author's token.
        accessor: author.accessor,
        seconds,
        probes,
        expect,
        first,
        ...(write.group !== null && { group: write.group }),
      })
      return { ...newRollout, gateways: [] }
    },
    // An undo or a rollback has dropped the staged change, so its rollout ends as withdrawn.
    // Returns the operations that update the rollout's record.
    async overtaken({ id }, why) {
      const rollout = (await readRollouts(node)).find(stored => stored.id === id)
      return rollout ? [await moves.ending(rollout, 'withdrawn', why, BY_ANOTHER_CHANGE)] : []
    },
  }
}

/**
 * Parses the header `X-Raft-Staging`, in which the command line sends `--staged` and its options.
 * An invalid header makes the write fail. If the header were ignored, the change would reach all
 * gateways at once.
 * @throws BadRule
 */
function requestedStagingOf({ staging: text }: Author): Staging {
  if (text === undefined) return {}
  const json: unknown =
    parsedOrNull(() => JSON.parse(text)) ?? parsedOrNull(() => JSON.parse(decodeURIComponent(text)))
  const { data, error } = staging.safeParse(json)
  if (data !== undefined) return data
  const fault = error.issues[0]?.path.length ? firstFault(error) : error.issues[0]?.message
  throw new BadRule(`the header ${STAGING_HEADER} must be like {"staged":true}: ${fault}`)
}

/**
 * Checks `--stage-first` and `--stage-probe`.
 * @throws BadRule
 */
function checkStaging(gateways: string[], { first, probes = [] }: Staging, author: Author): void {
  if (first !== undefined && !gateways.includes(first)) {
    const choice = namesText(gateways, 0, CHOICES_MAX)
    throw new BadRule(`the change cannot begin on ${first}; choose one of ${choice}`)
  }

  // A probe URL with a port could make the leader send requests to any service on the gateways'
  // hosts. So only an admin may name a port. `rights()` returns null for an admin.
  const urlWithPort = author.rights() && probes.find(url => new URL(url).port !== '')
  if (urlWithPort)
    throw new BadRule(`${urlWithPort}: only an admin's probe may name a port; leave it out`)
}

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
function isUrgent({ writes }: RuleEdits): boolean {
  for (const [name, rule] of writes) {
    const [kind, id] = splitName(name)
    if (!URGENT_KINDS.includes(kind) || (kind === 'deny' && rule !== null && isHuge(id)))
      return false
  }
  return true
}

/**
 * Returns the sites and pools whose traffic the rollout must watch, such as `{ sites:
 * ['shop.example'], pools: [], needs: [['site shop.example']], … }`. `sites: null` means all
 * traffic.
 */
async function findAffectedTraffic(
  { writes, before }: RuleEdits,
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
    for (const [id, site] of rules.all(SITE))
      for (const name of namesOf(id, site)) this.#siteIdByName.set(name, id)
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
