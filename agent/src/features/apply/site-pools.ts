/** The pools that hold the servers which a site names. They have no owner of their own, and come and go with the site. */
import type { RuleChange } from '../../model/rules/api-types.ts'
import { poolsOf } from '../../model/sites/parts.ts'
import { isPoolNameOf } from '../../model/sites/pool-names.ts'
import { overlay, type Stored } from './declared.ts'
import type { Entry } from './file/entries.ts'
import type { OwnRule } from './marks.ts'
import { type Findings, nameOf } from './wanted.ts'

/** The pools that sites and canaries use, each with one of its users. */
function usersOf(stored: Stored): Map<string, string> {
  const sites = [...stored('site').values()].flatMap(({ id, rule }) =>
    poolsOf(rule).map(pool => [pool, `the site ${id} uses it`] as const),
  )
  const canaries = [...stored('canary').values()].flatMap(({ id, rule: { to } }) =>
    [id, String(to)].map(pool => [pool, `the canary ${id} uses it`] as const),
  )
  const registered = [...stored('registered').keys()].map(
    pool => [pool, 'backends are registered in it'] as const,
  )
  return new Map([...registered, ...canaries, ...sites])
}

/** A pool that the file has had below `pools:` becomes a site's own if the site now names the servers. */
export function freedPools(
  entries: readonly Entry[],
  own: ReadonlyMap<string, OwnRule>,
  before: Stored,
): RuleChange[] {
  const named = new Set(entries.map(nameOf))
  const sites = entries.filter(({ section }) => section.kind.name === 'site')
  return [...before('pool').values()].flatMap(({ id, rule }) => {
    const isFree = own.has(`pool/${id}`) && !named.has(`pool/${id}`)
    const site = isFree && sites.find(each => isPoolNameOf(each.id, id))
    return site ? { kind: 'pool', id, rule: { ...rule, site: site.id } } : []
  })
}

/** Those that no site has any more go, unless something else uses them. @param named `kind/id` of all that the file has */
export function unusedPools(
  drafts: readonly RuleChange[],
  named: ReadonlySet<string>,
  before: Stored,
  { notes }: Findings,
): RuleChange[] {
  const users = usersOf(overlay(before, drafts))
  const sites = new Map(
    drafts.flatMap(({ kind, id, rule }) => (kind === 'site' ? [[id, rule]] : [])),
  )
  return [...before('pool').values()].flatMap(({ id, rule: { site, applied } }) => {
    const now = sites.get(String(site))
    const wasUsed =
      now !== undefined && poolsOf(before('site').get(String(site))?.rule ?? {}).includes(id)
    if (!wasUsed || applied || named.has(`pool/${id}`) || poolsOf(now ?? {}).includes(id)) return []
    if (!users.has(id)) return { kind: 'pool', id, rule: null }
    notes.push(`pool ${id} stays: ${users.get(id)}`)
    return []
  })
}
