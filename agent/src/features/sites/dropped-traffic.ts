/** The guard that notices when a change of a site drops a name or a path that visitors use. */
import {
  type Guard,
  type Observation,
  type RuleDiff,
  subjectOf,
} from '../../changes/guards/guard.ts'
import { thousands } from '../../lib/thousands.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { SiteNames } from '../../model/sites/names.ts'
import { namesOf } from '../../model/sites/parts.ts'
import { hasTarget, pathChangesOf, removedTargets } from '../../model/sites/path-changes.ts'
import type { Site } from '../../model/sites/site.ts'
import type { SiteUsage } from '../traffic/feature.ts'
import { SITE } from './kind.ts'

export const TRAFFIC_DROPPED = 'TRAFFIC_DROPPED'
/** In the last hour. Crawlers alone bring any name a few. */
const REQUESTS_MIN = 10
/** Of one change; further ones are not checked. */
const SITES_MAX = 100
const NAMED_MAX = 5

type Used = SiteUsage['names']

/** What a change leaves. */
interface After {
  readonly sites: ReadonlyMap<string, Site>
  readonly names: SiteNames
}

/** @param usageOf never rejects, and leaves out the gateways that do not respond */
export function droppedTrafficGuard(
  usageOf: (sites: readonly string[]) => Promise<readonly SiteUsage[]>,
): Guard {
  return {
    reasons: { [TRAFFIC_DROPPED]: 'warn' },
    concerns: mayDrop,
    async check(changes, { rules }) {
      const sites = new Map(rules.all(SITE))
      const after = { sites, names: new SiteNames(sites) }
      const ids = changes.slice(0, SITES_MAX).map(({ id }) => id)
      return (await usageOf(ids)).flatMap(usage => {
        const before = changes.find(({ id }) => id === usage.site)?.before as Site
        return observe(usage, before, after)
      })
    },
  }
}

function mayDrop({ kind, id, before, after }: RuleDiff): boolean {
  if (kind !== SITE.name || before === null || before.off) return false
  if (after === null || after.off) return true
  const old = before as Site
  const site = after as Site
  const names = namesOf(id, site)
  if (namesOf(id, old).some(name => !names.includes(name))) return true
  if (old.tls !== 'off' && site.tls === 'off') return true
  if (removedTargets(old, site).length > 0) return true
  const isOpenEverywhere = !isDeadEnd(site) && !site.paths?.some(isClosed)
  return !isOpenEverywhere && JSON.stringify(old) !== JSON.stringify(site)
}

function isClosed({ respond, internal }: Pick<ResolvedLocation, 'respond' | 'internal'>): boolean {
  return internal === true || (respond?.status ?? 0) >= 400
}

/** Whether nginx itself responds with an error there. */
function isDeadEnd(location: Site | ResolvedLocation): boolean {
  return isClosed(location) || !hasTarget(location)
}

function observe(usage: SiteUsage, before: Site, { sites, names }: After): Observation[] {
  const id = usage.site
  const site = sites.get(id)
  const oldNames = new SiteNames([[id, before]])
  const used = usage.names.filter(({ text }) => oldNames.siteOf(text) ?? before.catchAll)
  const heirOf = (name: string): Site | undefined =>
    sites.get(names.siteOf(name) ?? '') ?? (site?.catchAll ? site : undefined)
  const lostNames = used.filter(({ text }) => heirOf(text) === undefined)
  const lostTls = used.filter(({ text }) => before.tls !== 'off' && heirOf(text)?.tls === 'off')
  const { closed, rerouted } = lostPaths(site ? usage.paths : [], before, site ?? before)
  const findings = [
    findingText(lostNames, 'no site will serve'),
    findingText(lostTls, 'HTTPS will end for'),
    findingText(closed, `${id} will no longer serve`),
    findingText(rerouted, `${id} will no longer have a path of its own for`),
  ]
  return findings.flatMap(message =>
    message === null
      ? []
      : { reason: TRAFFIC_DROPPED, subjects: [subjectOf({ kind: SITE.name, id })], message },
  )
}

/** @returns those to which nginx will respond with an error, and those that go to another target, which may not know them */
function lostPaths(used: Used, before: Site, after: Site): Record<'closed' | 'rerouted', Used> {
  const changeOf = pathChangesOf(before, after)
  const changes = used
    .map(path => ({ path, ...changeOf(path.text) }))
    .filter(change => !isDeadEnd(change.before))
  return {
    closed: changes.flatMap(change => (isDeadEnd(change.after) ? change.path : [])),
    rerouted: changes.flatMap(change =>
      change.losesTarget && !isDeadEnd(change.after) ? change.path : [],
    ),
  }
}

/** Null if they have too few requests together. */
function findingText(lost: Used, beginning: string): string | null {
  const requests = lost.reduce((sum, each) => sum + each.requests, 0)
  if (requests < REQUESTS_MIN) return null
  const named = lost.slice(0, NAMED_MAX).map(({ text }) => text)
  const more = lost.length > NAMED_MAX ? ` and ${lost.length - NAMED_MAX} more` : ''
  return `${beginning} ${named.join(', ')}${more}, which had ${thousands(requests)} successful requests in the last hour`
}
