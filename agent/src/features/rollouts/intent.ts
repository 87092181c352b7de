/**
 * What a staged change plainly asks for. Pure.
 *
 * Whoever redirects, protects or removes a path wants its visitors to get that. So this is no harm to the path, although it is one
 * to the whole site if it takes much of its traffic. Scripts depend on that: version 1.2 judged only whole sites.
 */
import { isDeepStrictEqual } from 'node:util'
import { splitName } from '../../changes/plan/validation.ts'
import type { StagedWrite } from '../../changes/staging/staged.ts'
import type { Work } from '../../lib/work.ts'
import type { Signal } from '../../model/rollouts/api-types.ts'
import { namesOf } from '../../model/sites/parts.ts'
import { type PathChange, pathChangesOf } from '../../model/sites/path-changes.ts'
import type { Site } from '../../model/sites/site.ts'
import { ALL, type Ending } from './comparison.ts'
import { COUNTED } from './finding.ts'

type Write = Pick<StagedWrite<unknown>, 'writes' | 'before'>

export interface Intent {
  /** The differences that are intended for a path of a site. */
  signalsAt(site: string, path: string): readonly Signal[]
  /** By subject of the comparison. */
  readonly endings: ReadonlyMap<string, Ending>
}

export const NO_INTENT: Intent = { signalsAt: () => [], endings: new Map() }

/** By kind of rule. */
const PURPOSES: Readonly<Record<string, Signal>> = {
  redirect: 'redirects',
  deny: 'refusals',
  allow: 'refusals',
  limit: 'refusals',
  maintenance: 'refusals',
}

export function* intentOf({ writes, before }: Write): Work<Intent> {
  const ofRules = new Set<Signal>()
  const endings = new Map<string, Ending>()
  const ofSites = new Map<string, (path: string) => readonly Signal[]>()
  for (const [name, after] of writes) {
    yield 0.1
    const [kind, id] = splitName(name)
    const purpose = PURPOSES[kind]
    if (purpose !== undefined) ofRules.add(purpose)
    if (kind === 'pool' && after === null) endings.set(`pool ${id}`, 'removed')
    const old = kind === 'site' ? (before(name) as Site | null) : null
    if (old === null) continue
    const ending = endingOf(old, after)
    if (ending !== null) endings.set(`site ${id}`, ending)
    ofSites.set(id, signalsOf(old, after))
  }
  const [common, ...others] = new Set(Array.from(ofSites.keys(), id => endings.get(`site ${id}`)))
  if (common !== undefined && others.length === 0) endings.set(ALL, common)
  return { endings, signalsAt: (site, path) => [...ofRules, ...(ofSites.get(site)?.(path) ?? [])] }
}

function endingOf(before: Site, after: Site | null): Ending | null {
  if (before.off) return null
  if (after === null || after.off) return 'removed'
  return before.tls !== 'off' && after.tls === 'off' ? 'https' : null
}

function signalsOf(before: Site, after: Site | null): (path: string) => readonly Signal[] {
  if (after === null || after.off) return () => COUNTED
  const refuses = differ(before, after, 'limits') || differ(before, after, 'maintenance')
  const redirectsToHttps = before.keepHttp !== after.keepHttp || before.tls !== after.tls
  let changeOf: ((path: string) => PathChange) | undefined
  return path => {
    changeOf ??= pathChangesOf(before, after)
    const change = changeOf(path)
    const isProtected = differ(change.before, change.after, 'access')
    const isMoved = differ(change.before, change.after, 'redirect')
    const signals: Signal[] = change.losesTarget ? ['missing', 'redirects', 'refusals'] : []
    if (refuses || isProtected) signals.push('refusals')
    // A sign-in service redirects.
    if (redirectsToHttps || isMoved || isProtected) signals.push('redirects')
    return signals
  }
}

function differ<Fields>(before: Fields, after: Fields, field: keyof Fields): boolean {
  return !isDeepStrictEqual(before[field], after[field])
}

/**
 * Whether names make way for new ones. That is the usual mistake of somebody who wants to add an alias. A name that goes while none
 * comes is removed on purpose.
 */
export function replacesNames(id: string, before: Site, after: Site | null): boolean {
  const old = namesOf(id, before)
  return after !== null && !after.off && namesOf(id, after).some(name => !old.includes(name))
}
