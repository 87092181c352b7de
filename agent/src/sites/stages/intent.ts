/**
 * Works out which differences in traffic a staged change obviously intends, so that the rollout
 * does not take them for regressions. For example, a change that redirects `/old` intends more
 * redirects for that path. Each kind of difference is called a "signal", here `redirects`.
 * driver.ts computes the intent for each stage.
 *
 * A rollout tests each single path, and the totals of each site. An intended difference is ignored
 * only in the test of the single path. The difference still counts in the totals of the site, so a
 * change that affects much of a site's traffic needs `--stage-expect`.
 */
import { isDeepStrictEqual } from 'node:util'
import { splitName } from '../changes/plan/validation.ts'
import type { StagedWrite } from '../changes/staging/staged.ts'
import { losesTarget, type PathChange, pathChangesOf } from '../model/sites/path-changes.ts'
import type { Site } from '../model/sites/site.ts'
import type { Signal } from '../model/stages/api-types.ts'
import { ALL_TRAFFIC, type Ending } from './comparison.ts'
import { STATUS_SIGNALS } from './finding.ts'

/**
 * `writes` has the new rules by `kind/id`, with null for a deletion. `before` returns a stored
 * rule.
 */
type Write = Pick<StagedWrite<unknown>, 'writes' | 'before'>

export interface Intent {
  /** The differences that are intended for a path of a site. */
  signalsAt(site: string, path: string): readonly Signal[]
  /**
   * An "ending" says that the change removes a site or pool (`removed`), or turns a site's HTTPS
   * off (`https`). The keys are `site NAME`, `pool NAME`, and `ALL_TRAFFIC` for the total of the
   * traffic.
   */
  readonly endings: ReadonlyMap<string, Ending>
}

export const NO_INTENT: Intent = { signalsAt: () => [], endings: new Map() }

/** The signal that each kind of rule is meant to cause. */
const SIGNAL_BY_RULE_KIND: Readonly<Record<string, Signal>> = {
  redirect: 'redirects',
  deny: 'refusals',
  allow: 'refusals',
  limit: 'refusals',
  maintenance: 'refusals',
}

export function intentOf({ writes, before }: Write): Intent {
  const ruleSignals = new Set<Signal>()
  const endings = new Map<string, Ending>()
  const signalsBySite = new Map<string, (path: string) => readonly Signal[]>()

  for (const [name, after] of writes) {
    const [kind, id] = splitName(name)
    const signal = SIGNAL_BY_RULE_KIND[kind]
    if (signal !== undefined) ruleSignals.add(signal)
    if (kind === 'pool' && after === null) endings.set(`pool ${id}`, 'removed')

    const oldSite = kind === 'site' ? (before(name) as Site | null) : null
    if (oldSite === null) continue
    const ending = endingOf(oldSite, after)
    if (ending !== null) endings.set(`site ${id}`, ending)
    signalsBySite.set(id, signalsOf(oldSite, after))
  }

  // If all changed sites are removed, or all lose HTTPS, the same is recorded for their total,
  // `ALL_TRAFFIC`.
  const [commonEnding, ...otherEndings] = new Set(
    Array.from(signalsBySite.keys(), id => endings.get(`site ${id}`)),
  )
  if (commonEnding !== undefined && otherEndings.length === 0)
    endings.set(ALL_TRAFFIC, commonEnding)
  return {
    endings,
    signalsAt: (site, path) => [...ruleSignals, ...(signalsBySite.get(site)?.(path) ?? [])],
  }
}

/**
 * Says whether the change removes a site or turns its HTTPS off. Returns null if it does neither.
 */
function endingOf(before: Site, after: Site | null): Ending | null {
  if (before.off) return null
  if (after === null || after.off) return 'removed'
  return before.tls !== 'off' && after.tls === 'off' ? 'https' : null
}

/** Returns a function that gives the intended signals for each path of one changed site. */
function signalsOf(before: Site, after: Site | null): (path: string) => readonly Signal[] {
  // A site that is removed or switched off may respond with any status.
  if (after === null || after.off) return () => STATUS_SIGNALS

  const changesLimitsOrMaintenance =
    differ(before, after, 'limits') || differ(before, after, 'maintenance')
  const changesHttps = before.keepHttp !== after.keepHttp || before.tls !== after.tls

  let changeOf: ((path: string) => PathChange) | undefined
  return path => {
    // `change` has the settings that apply to this path, before and after the staged change.
    changeOf ??= pathChangesOf(before, after)
    const change = changeOf(path)
    const changesAccess = differ(change.before, change.after, 'access')
    const changesRedirect = differ(change.before, change.after, 'redirect')

    // A path that loses its target, such as its pool or directory, may get any 3xx or 4xx status.
    const signals: Signal[] = losesTarget(change, after) ? ['missing', 'redirects', 'refusals'] : []
    if (changesLimitsOrMaintenance || changesAccess) signals.push('refusals')
    // New access settings may cause redirects, because visitors may be sent to a sign-in page.
    if (changesHttps || changesRedirect || changesAccess) signals.push('redirects')
    return signals
  }
}

function differ<Fields>(before: Fields, after: Fields, field: keyof Fields): boolean {
  return !isDeepStrictEqual(before[field], after[field])
}
