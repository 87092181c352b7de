/** The statuses of the latest unsuccessful requests at the changed gateways, so that a withdrawal can name the one that visitors got. */
import { z } from 'zod'
import { groupBy } from '../../lib/group-by.ts'
import type { Json } from '../../lib/json-type.ts'
import type { FleetTraffic } from '../traffic/feature.ts'
import { COUNTED, type Finding } from './finding.ts'

/** A gateway reports at most this many requests, and at most `PER_OUTCOME` for one site and outcome. */
const REPORTED_MAX = 200
const PER_OUTCOME = 20
/** The leader asks once a second. */
const RECENT_MS = 3_000
const KEPT_MAX = 5_000

const SIGNAL_OF = {
  serverErrors: 'errors',
  refused: 'refusals',
  redirects: 'redirects',
  notFound: 'missing',
  clientErrors: 'missing',
  abandoned: 'missing',
} as const

export const seenStatuses = z
  .array(
    z.object({
      site: z.string().max(253),
      name: z.string().max(253),
      path: z.string().max(253),
      signal: z.enum(COUNTED),
      status: z.int(),
    }),
  )
  .max(REPORTED_MAX)

export type SeenStatus = Json<typeof seenStatuses>[number]

/** Returns what this gateway reports about these sites. */
export function ownStatuses(
  traffic: Pick<FleetTraffic, 'latest'>,
  sites: readonly string[],
): SeenStatus[] {
  const found: SeenStatus[] = []
  for (const site of sites) {
    for (const outcome of Object.keys(SIGNAL_OF) as (keyof typeof SIGNAL_OF)[]) {
      const limit = Math.min(PER_OUTCOME, REPORTED_MAX - found.length)
      for (const { name, path, status } of traffic.latest(site, outcome, RECENT_MS, limit))
        found.push({ site, name, path, signal: SIGNAL_OF[outcome], status })
    }
  }
  return found.filter(each => seenStatuses.element.safeParse(each).success)
}

export class Statuses {
  #seen: readonly SeenStatus[] = []

  add(seen: readonly SeenStatus[]): void {
    this.#seen = [...this.#seen, ...seen].slice(-KEPT_MAX)
  }

  /** Adds the most frequent status of the requests that a finding is about to its text. */
  describe(finding: Finding): Finding {
    const { key, signal, text } = finding
    if (key === undefined) return finding
    const own = this.#seen.filter(each => each.signal === signal && matches(key, each))
    const ranked = [...groupBy(own, ({ status }) => status)].sort(
      ([, a], [, b]) => b.length - a.length,
    )
    if (ranked[0] === undefined) return finding
    return {
      ...finding,
      text: `${text} (${ranked.length > 1 ? 'mostly ' : ''}status ${ranked[0][0]})`,
    }
  }
}

function matches(key: string, { site, name, path }: SeenStatus): boolean {
  if (key.endsWith('*')) return `${site} ${path}`.startsWith(key.slice(0, -1))
  return [site, `${site} ${name}`, `${site} ${path}`].includes(key)
}
