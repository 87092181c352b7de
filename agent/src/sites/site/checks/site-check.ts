/**
 * Runs the checks of sites, which find likely mistakes in a site that is valid. The other
 * files of this folder define the checks, and list.ts lists them.
 *
 * A check gets a site and yields `Remark`s: a field, a message and a remedy. This file wraps the
 * checks as guards, which the leader runs before it commits any change of rules. So a change gets
 * the same findings whether it comes from the command line, a file, the web page, the API or an
 * undo.
 *
 * A `SiteCheck` reads only rules, so the offline command `apply --check` runs it too. A
 * `SlowSiteCheck` does I/O.
 *
 * A guard returns its findings as `Observation`s, which are remarks with a reason code and the name
 * of the site. A "location" is the site itself or one of its paths.
 *
 * A check must never refuse a change because of a mistake that the stored site already has. Only a
 * loss that a slow check finds may refuse an undo.
 */

import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises'
import type { Work } from '../../../lib/pure/work.ts'
import {
  findingSubject,
  type Guard,
  type GuardContext,
  type GuardResult,
  type Observation,
  type RuleDiff,
} from '../../changes/guards/guard.ts'
import {
  locationFor,
  type ResolvedLocation,
  resolveLocations,
} from '../../model/sites/locations.ts'
import {
  locationsOf,
  namesOf,
  pathKey,
  type Selector,
  type SpecLocation,
} from '../../model/sites/parts.ts'
import type { Site, SiteSpec } from '../../model/sites/site.ts'
import { POOL, type Pool, upAddresses } from '../../pools/feature.ts'
import { siteToSpec } from '../changes.ts'
import { SITE } from '../kind.ts'

/** Maximum number of sites that the slow checks examine in one request. */
const SLOW_SITES_MAX = 100

const TARGET_FIELDS = [
  'to',
  'php',
  'pool',
  'directory',
  'phpRoot',
  'machine',
  'protocol',
  'serverTls',
] as const

/** One version of a site. */
export interface CheckedSite {
  readonly name: string
  /** The site as people write it, with its backends. */
  readonly spec: SiteSpec
  /** The site as it is stored, with pools. Its `paths` are in the same order as in `spec`. */
  readonly stored: Site
  /** The site itself and then its paths, each with the options that it inherits. */
  readonly locations: readonly [ResolvedLocation, ...ResolvedLocation[]]
}

export interface SiteChange {
  readonly name: string
  /** Null for a new site. */
  readonly before: CheckedSite | null
  /** Null for a removal. */
  readonly after: CheckedSite | null
}

/** What a check reports. `field` is a path in the spec, such as `paths.0.to.1`. */
export type Remark = Pick<Observation, 'field' | 'message' | 'remedy' | 'isLoss'>

interface CheckBase {
  /** The code of the finding, such as `HEADER_INVALID`. */
  readonly reason: string
  /**
   * `warn` is for values that cannot work, and refuses the change in strict mode. `inform` is for
   * values that may be intended. A check with `off` reports only if the request turns it on.
   */
  readonly severity: 'warn' | 'inform' | 'off'
  /** Whether a remark announces opened access, or a working site that will fail. It then gets the severity `confirm`. */
  readonly isLoss?: (change: SiteChange, remark: Remark) => boolean
}

/** For `isLoss`: the site serves visitors now. */
export function isServing({ before }: SiteChange): boolean {
  return before !== null && !before.spec.off
}

/** Returns the site itself or the path that has this field, before and after the change. `old` is undefined unless it serves visitors now. */
export function versionsAt(
  change: SiteChange,
  field = '',
): { readonly old: SpecLocation | undefined; readonly current: SpecLocation | undefined } {
  const { before, after } = change
  const [, current] =
    locationsOf(after?.spec ?? {}).findLast(([prefix]) => field.startsWith(prefix)) ?? []
  const olds = before !== null && isServing(change) ? locationsOf(before.spec) : []
  const [, old] = olds.find(([, other]) => current && pathKey(other) === pathKey(current)) ?? []
  return { old, current }
}

/** For `isLoss`: the remark's location serves visitors now, and the change sends them elsewhere or by another protocol. */
export function isRetargeted(change: SiteChange, { field }: Remark): boolean {
  const { old, current } = versionsAt(change, field)
  const targetOf = (location: SpecLocation): string =>
    JSON.stringify([...TARGET_FIELDS.map(name => location[name]), location.access?.service?.url])
  return old !== undefined && current !== undefined && targetOf(old) !== targetOf(current)
}

export interface SiteCheck extends CheckBase {
  /**
   * If true, a remark is omitted when the stored site gets the same remark, because the operator
   * has already seen it.
   */
  readonly isReportedOnce?: boolean
  check(site: CheckedSite, context: GuardContext): Iterable<Remark>
}

export interface SlowSiteCheck extends CheckBase {
  /**
   * Runs for all changed sites at the same time, and must not reject. Yield a promise only for
   * I/O: after waiting for a promise, the leader must plan the request again.
   * Read `context` before the first `await`, because later writes change `context`.
   */
  check(
    change: SiteChange,
    context: GuardContext,
  ): Iterable<Remark | Promise<Remark | Remark[] | null>>
}

/**
 * Runs a check on the site itself and on each of its paths. The fields in the remarks about a path
 * get that path's prefix, such as `paths.0.`.
 */
export function inEachLocation(
  check: (location: SpecLocation, site: CheckedSite, context: GuardContext) => Iterable<Remark>,
): SiteCheck['check'] {
  return function* (site, context) {
    for (const [prefix, location] of locationsOf(site.spec)) {
      for (const remark of check(location, site, context))
        yield { ...remark, field: prefix + remark.field }
    }
  }
}

/**
 * Returns a field's full name, such as `paths.0.directory`. `entry` selects one of the site's
 * paths. Without it, the field belongs to the site itself.
 */
export function fullFieldName(
  { stored }: CheckedSite,
  entry: Selector | undefined,
  field: string,
): string {
  const index = entry && stored.paths?.findIndex(path => pathKey(path) === pathKey(entry))
  return index === undefined || index < 0 ? field : `paths.${index}.${field}`
}

/**
 * Returns the location that handles this path. Returns undefined if the site has patterns, because
 * checks do not run users' regular expressions.
 */
export function locationAt({ locations }: CheckedSite, path: string): ResolvedLocation | undefined {
  const hasPatterns = locations.some(({ pattern }) => pattern !== undefined)
  return hasPatterns ? undefined : locationFor(locations, Buffer.from(path))
}

/** Returns the path of a URL that leads to this site, or null if it leads elsewhere. */
export function pathIfSameSite({ name, spec }: CheckedSite, url: string): string | null {
  const parsed = URL.parse(url, 'https://own.invalid')
  const isOwn =
    parsed?.port === '' && ['own.invalid', ...namesOf(name, spec)].includes(parsed.hostname)
  return isOwn ? parsed.pathname : null
}

/**
 * Resolves to the result, or to undefined after `ms`. If the agent was busy, both the timer and the
 * result may be due. The timeout waits one more turn of the event loop, so that the result wins.
 */
export function resultOrTimeout<Result>(
  ms: number,
  result: Promise<Result>,
): Promise<Result | undefined> {
  const late = pause(ms, undefined, { ref: false }).then(() => nextTurn(undefined))
  return Promise.race([result, late])
}

/**
 * Combines checks into one guard. The guard yields after each check, so that a large change does
 * not block the agent.
 */
export function siteGuard(checks: readonly SiteCheck[]): Guard {
  return {
    reasons: Object.fromEntries(checks.map(({ reason, severity }) => [reason, severity])),
    losses: checks.flatMap(({ reason, isLoss }) => (isLoss ? reason : [])),
    concerns: change => affectedSiteName(change) !== undefined,
    *check(changes, context): Work<Observation[]> {
      const found: Observation[] = []
      const wanted = checks.filter(({ reason }) => context.wants(reason))
      for (const change of siteChangesOf(changes, context)) {
        for (const check of wanted) {
          found.push(...runSiteCheck(check, change, context))
          // The yielded number tells the caller how much work was done, so that it can decide to
          // pause.
          yield change.after?.locations.length ?? 1
        }
      }
      return found
    },
  }
}

/**
 * Turns a slow check into a guard. The guard is a generator that yields after starting the check
 * for each site. It returns a promise only if some site needs I/O, and otherwise a plain list.
 */
export function slowSiteGuard({ reason, severity, isLoss, check }: SlowSiteCheck): Guard {
  return {
    reasons: { [reason]: severity },
    losses: isLoss ? [reason] : [],
    concerns: change => affectedSiteName(change) !== undefined,
    *check(changes, context): Work<GuardResult> {
      const results: GuardResult[] = []
      for (const change of siteChangesOf(changes, context, SLOW_SITES_MAX)) {
        const observe = (found: Remark | Remark[] | null): Observation[] =>
          [found ?? []].flat().map(remark => ({
            ...remarkToObservation(reason, change.name, remark),
            isLoss: isLoss?.(change, remark) === true,
          }))
        const own = Array.from(check(change, context), found =>
          found instanceof Promise ? found.then(observe) : observe(found),
        )
        // A rejection reaches the caller through `Promise.all` below, but this generator may pause
        // before it gets there. Until then it must not count as unhandled.
        void Promise.allSettled(own)
        results.push(...own)
        yield change.after?.locations.length ?? 1
      }
      return results.every(result => Array.isArray(result))
        ? results.flat()
        : Promise.all(results).then(all => all.flat())
    },
  }
}

/**
 * Runs one check on a changed site. A remark is marked as accepted if the stored version gets it
 * too, or if the change is an undo. An accepted remark never refuses the change.
 */
function runSiteCheck(
  { reason, check, isReportedOnce, isLoss }: SiteCheck,
  change: SiteChange,
  context: GuardContext,
): Observation[] {
  const { name, before, after } = change
  if (after === null || after.spec.off) return []
  const byText = (site: CheckedSite): Map<string, Remark> =>
    new Map([...check(site, context)].map(remark => [`${remark.field} ${remark.message}`, remark]))
  const remarks = [...byText(after).values()]
  if (remarks.length === 0) return []
  // Remarks are compared with those of the stored version by message alone. Their fields contain
  // the position of a path, which may have changed.
  const known = new Set(before && [...check(before, context)].map(({ message }) => message))
  return remarks
    .filter(({ message }) => !(isReportedOnce && known.has(message)))
    .map(remark => ({
      ...remarkToObservation(reason, name, remark),
      isLoss: isLoss?.(change, remark) === true,
      isAccepted: context.isRestoring || known.has(remark.message),
    }))
}

export function remarkToObservation(reason: string, name: string, remark: Remark): Observation {
  return { reason, subjects: [findingSubject({ kind: SITE.name, id: name })], ...remark }
}

/** Returns the site that a changed rule belongs to: the site itself, or the owner of a pool. */
export function affectedSiteName({ kind, id, after }: RuleDiff): string | undefined {
  if (kind === SITE.name) return id
  return kind === POOL.name ? (after as Pool | null)?.site : undefined
}

/**
 * Yields each affected site before and after the changes. A site is skipped if only its pool
 * changes and its spec stays the same, as when a backend is drained.
 */
export function* siteChangesOf(
  changes: readonly RuleDiff[],
  context: GuardContext,
  countMax = Infinity,
): Generator<SiteChange> {
  const names = new Set(changes.map(affectedSiteName).filter(name => name !== undefined))
  const written = new Set(changes.filter(({ kind }) => kind === SITE.name).map(({ id }) => id))
  for (const name of [...names].slice(0, countMax)) {
    const before = checkedSite(name, context.before)
    const after = checkedSite(name, context.after)
    if (written.has(name) || JSON.stringify(before?.spec) !== JSON.stringify(after?.spec))
      yield { name, before, after }
  }
}

/** Reads a site with `ruleOf`, which returns the rules either before or after the change. */
function checkedSite(name: string, ruleOf: GuardContext['after']): CheckedSite | null {
  const stored = ruleOf(SITE, name)
  if (stored === undefined) return null
  const spec = siteToSpec(name, stored, pool => ruleOf(POOL, pool))
  return { name, spec, stored, locations: resolveLocations(stored) }
}

/** Returns the backends that are up, without unix sockets and SRV names. */
export function dialableBackends(pool: Pool): string[] {
  return upAddresses(pool).filter(address => !/^(?:unix|srv):\D/.test(address))
}
