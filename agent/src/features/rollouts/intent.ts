/**
 * The differences that a staged change plainly asks for. Pure.
 *
 * An operator who redirects, protects or removes a path wants visitors to get that response. It is therefore no regression of the
 * path. It still is a regression of the site if it concerns much of the site's traffic. Scripts written for 1.2 and 1.3 depend on this.
 */
import { isDeepStrictEqual } from 'node:util'
import { splitName } from '../../changes/plan/validation.ts'
import type { StagedWrite } from '../../changes/staging/staged.ts'
import type { Work } from '../../lib/work.ts'
import type { Signal } from '../../model/rollouts/api-types.ts'
import { losesTarget, type PathChange, pathChangesOf } from '../../model/sites/path-changes.ts'
import type { Site } from '../../model/sites/site.ts'
import { ALL, type Ending } from './comparison.ts'
import { COUNTED } from './finding.ts'

type Write = Pick<StagedWrite<unknown>, 'writes' | 'before'>

export interface Intent {
  /** The differences that are intended for a path of a site. */
  signalsAt(site: string, path: string): readonly Signal[]
  /** The sites and pools that the change ends, by the subject of the comparison. */
  readonly endings: ReadonlyMap<string, Ending>
}

export const NO_INTENT: Intent = { signalsAt: () => [], endings: new Map() }

/** The signal that each kind of rule is meant to cause. */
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
    const signals: Signal[] = losesTarget(change, after) ? ['missing', 'redirects', 'refusals'] : []
    if (refuses || isProtected) signals.push('refusals')
    // Access settings count, because a sign-in service redirects.
    if (redirectsToHttps || isMoved || isProtected) signals.push('redirects')
    return signals
  }
}

function differ<Fields>(before: Fields, after: Fields, field: keyof Fields): boolean {
  return !isDeepStrictEqual(before[field], after[field])
}
