/**
 * What a stage does differently for TCP and UDP sites ("streams"). Their sessions are compared like
 * requests, but nginx logs a session only when it ends, and with the status 200 whenever a backend
 * has accepted it. So:
 *
 * - Fewer sessions are no regression: a longer timeout or a reload changes when they end. A closed
 *   port is found before the first stage (forecast.ts).
 * - Sessions that get far fewer bytes than usual have failed, whatever their status.
 * - A site whose connections stay open cannot be judged, and the stage says so at once.
 */

import { splitName } from '../changes/plan/validation.ts'
import type { RuleEdits } from '../changes/staging/staged.ts'
import { poolsOf } from '../model/sites/parts.ts'
import type { Site } from '../model/sites/site.ts'
import { isStream, type Transport } from '../model/sites/streams.ts'
import { countOf, type Sums } from '../traffic/feature.ts'
import { STEP_SECONDS } from './baseline-rate.ts'
import type { Evidence } from './regression.ts'
import type { Regression } from './statistics.ts'

/** The subjects (`site NAME`, `pool NAME`) that have sessions. A site with both ports counts as `udp`. */
export type StreamSubjects = ReadonlyMap<string, Transport>

/** The lengths of one third of each tested window, in seconds. */
const THIRD_SECONDS = [2, 5, 10, 30]
/** An average needs this many sessions. */
const SESSIONS_MIN = 4
/**
 * Sessions have failed if they get less than this part of the usual bytes. A shorter timeout splits
 * a UDP client's datagrams into more sessions, so those must get next to nothing.
 */
const BYTES_SHARE_MIN = { tcp: 1 / 3, udp: 1 / 1000 }

/** Returns the streams among the sites as they are after a write. A removed site counts as it was. */
export function streamSubjectsOf(
  { writes }: Pick<RuleEdits, 'writes'>,
  stored: ReadonlyMap<string, Site>,
): StreamSubjects {
  const sites = new Map(stored)
  for (const [name, rule] of writes) {
    const [kind, id] = splitName(name)
    if (kind === 'site' && rule !== null) sites.set(id, rule as Site)
  }

  const subjects = new Map<string, Transport>()
  for (const [id, site] of sites) {
    if (!isStream(site)) continue
    const transport = site.udp === undefined ? 'tcp' : 'udp'
    subjects.set(`site ${id}`, transport).set(`pool ${site.pool}`, transport)
  }
  // A pool that also has HTTP requests is judged like any other.
  const httpSites = [...sites.values()].filter(site => !isStream(site))
  for (const pool of httpSites.flatMap(site => poolsOf(site))) subjects.delete(`pool ${pool}`)
  return subjects
}

/**
 * Detects that the backends accept sessions but no longer serve them, as after a wrong port. One
 * large transfer raises an average, so the usual size is the lowest average of any period.
 * @param baseline the counters of the changed gateways before the change, step by step
 */
export function starvedSessionsIn(
  evidence: Evidence,
  baseline: readonly Sums[],
  transport: Transport,
): Regression | null {
  for (const third of THIRD_SECONDS.filter(length => 3 * length <= evidence.seconds)) {
    const thirds = [0, 1, 2].map(index => evidence.window((index + 1) * third, index * third))
    const before = averageBytes(baseline)
    const now = averageBytes(thirds.map(({ changed }) => changed))
    // The gateways may have different clients, so the control group alone proves nothing.
    if (now.length < thirds.length || before.length === 0) continue
    const control = averageBytes(thirds.map(({ unchanged }) => unchanged))
    // Between two real clients, a load balancer's empty checks may fill a window that is shorter than a step.
    if (3 * third < STEP_SECONDS && control.length < thirds.length) continue
    const usual = Math.min(...before, ...control)
    const most = Math.max(...now)
    if (most >= BYTES_SHARE_MIN[transport] * usual) continue
    const text = `for ${3 * third} s, a session got ${Math.round(most)} bytes from its backend on average, and usually at least ${Math.round(usual)}`
    return { signal: 'errors', text }
  }
  return null
}

/** Returns the bytes sent for each session, in each period that has enough sessions. */
function averageBytes(periods: readonly Sums[]): number[] {
  return periods
    .filter(sums => countOf(sums, '2xx') >= SESSIONS_MIN)
    .map(sums => countOf(sums, 'bytesOut') / countOf(sums, '2xx'))
}
