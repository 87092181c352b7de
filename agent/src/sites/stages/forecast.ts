/**
 * Predicts what a staged change would do to visitors, before any gateway gets it. The prediction
 * replays recent requests against the new rules (sites/explain/replay.ts), and yields "impacts":
 * groups of requests whose outcome would change. driver.ts withdraws the change at once if it would
 * refuse requests and `--stage-expect` does not allow that.
 *
 * `intentOf` reads from the rules themselves which differences in traffic are meant.
 */

import { isDeepStrictEqual } from 'node:util'
import type { RuleDiff } from '../changes/guards/guard.ts'
import { splitName } from '../changes/plan/validation.ts'
import type { RuleEdits } from '../changes/staging/staged.ts'
import {
  type Impact,
  impactText,
  REPLAYED_CHANGES_MAX,
  REPLAYED_KINDS,
  type Replay,
  redactedImpactText,
} from '../explain/feature.ts'
import { losesTarget, type PathChange, pathChangesOf } from '../model/sites/path-changes.ts'
import type { Site } from '../model/sites/site.ts'
import type { Signal } from '../model/stages/api-types.ts'
import { expectationText } from '../model/stages/words.ts'
import { POOL, type Pool } from '../pools/feature.ts'
import { poolsWithoutTls, SITE, tcpBackendFault } from '../site/feature.ts'
import { ALL_TRAFFIC, type Ending } from './comparison.ts'
import { STATUS_SIGNALS } from './statistics.ts'

/**
 * Returns the impacts of the change, the largest first. A very large change is not replayed, and
 * gives an empty list.
 */
export async function forecastImpacts(
  replay: Replay,
  { writes, before }: RuleEdits,
): Promise<Impact[]> {
  const changes: RuleDiff[] = []
  for (const [name, after] of writes) {
    const [kind, id] = splitName(name)
    if (REPLAYED_KINDS.includes(kind)) changes.push({ kind, id, before: before(name), after })
    if (changes.length > REPLAYED_CHANGES_MAX) return []
  }

  // A changed site may begin to connect to its backends by TLS. The replay cannot know whether the
  // backends speak TLS, so `poolsWithoutTls` tests them, and returns the pools whose backends do
  // not.
  const poolOf = (id: string): Pool | null => {
    const name = `${POOL.name}/${id}`
    return (writes.has(name) ? writes.get(name) : before(name)) as Pool | null
  }
  // These are the stored sites whose requests the change may affect.
  const sites = replay.sitesToReplay(changes)
  const ofSites = changes.filter(({ kind, id }) => kind === SITE.name && sites.includes(id))
  const tlsChecks = ofSites.map(({ id, before, after }) =>
    before && after ? poolsWithoutTls(id, { before, after }, poolOf) : [],
  )
  const [withoutTls, backendFaults] = await Promise.all([
    Promise.all(tlsChecks),
    tcpBackendFaults(ofSites, before, poolOf),
  ])
  return replay.run(changes, sites, withoutTls.flat(), backendFaults)
}

/** Returns, for each changed TCP site whose backends would fail its sessions, the reason. */
async function tcpBackendFaults(
  changes: readonly RuleDiff[],
  stored: RuleEdits['before'],
  poolOf: (id: string) => Pool | null,
): Promise<Map<string, string>> {
  const faults = changes.map(async ({ id, before, after }) => {
    const old = before as Site | null
    const site = after as Site | null
    const fault = await tcpBackendFault(
      { site: old, pool: stored(`${POOL.name}/${old?.pool}`) as Pool | null },
      { site, pool: poolOf(site?.pool ?? '') },
    )
    return fault ? [[id, fault.message] as const] : []
  })
  return new Map((await Promise.all(faults)).flat())
}

/**
 * Returns the reason to withdraw the change before its first stage: the change would refuse recent
 * requests, and `--stage-expect` does not allow that. Returns null if there is no such reason.
 */
export function unexpectedRefusals(
  impacts: readonly Impact[],
  expected: readonly Signal[],
  { writes }: RuleEdits,
): string | null {
  // An impact's `effect` is what would happen to its requests. The effect's `signal` is the word,
  // such as `refusals`, that `--stage-expect` must have. An effect without a signal is always
  // allowed.
  const refusals = impacts.filter(({ effect: { signal } }) => signal && !expected.includes(signal))
  const [largest] = refusals
  if (largest === undefined) return null

  // The change's author will read this text, and may have no right to see the traffic of other
  // sites. So the text has details only if the change itself writes the affected site.
  const text = writes.has(`site/${largest.site}`)
    ? impactText(largest)
    : redactedImpactText(largest)
  const signals = new Set(refusals.flatMap(({ effect }) => effect.signal ?? []))
  return `${text}. If that is intended, add ${expectationText([...signals])}`
}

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

/**
 * Works out which differences a staged change obviously intends, so that the rollout does not take
 * them for regressions. A change that redirects `/old` intends more redirects for that path.
 *
 * An intended difference is ignored only in the test of the single path. It still counts in the
 * totals of the site, so a change that affects much of a site's traffic needs `--stage-expect`.
 */
export function intentOf({ writes, before }: RuleEdits): Intent {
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
