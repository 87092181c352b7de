/** A site's own pools go when the site no longer has them, unless something else uses them once the whole file is applied. */
import type { RuleChange } from '../../platform/rules/api-types.ts'
import { poolsOf } from '../../platform/sites/parts.ts'
import { overlay, type Stored } from './declared.ts'
import type { Findings } from './wanted.ts'

/** The pools that sites and canaries use, each with one of its users. */
function usersOf(stored: Stored): Map<string, string> {
  const sites = [...stored('site').values()].flatMap(({ id, rule }) =>
    poolsOf(rule).map(pool => [pool, `the site ${id} uses it`] as const),
  )
  const canaries = [...stored('canary').values()].flatMap(({ id, rule: { to } }) =>
    [id, String(to)].map(pool => [pool, `the canary ${id} uses it`] as const),
  )
  const registered = [...stored('registered').keys()].map(
    pool => [pool, 'servers are registered in it'] as const,
  )
  return new Map([...registered, ...canaries, ...sites])
}

/** @param named `kind/id` of all that the file has */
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
