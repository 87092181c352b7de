/** Turns the status of a site, its certificate, gateways and pools into a `Condition`: a colour and a short text. */

import { thousands } from '../../src/lib/pure/format.ts'
import type { SiteStatus } from '../../src/sites/model/sites/api-types.ts'
import type { SiteCertificate } from '../../src/sites/model/sites/certificate.ts'
import { siteVerdict } from '../../src/sites/model/sites/gateways.ts'
import type { TrafficRow } from '../../src/sites/model/traffic/api-types.ts'
import { type Condition, type Tone, worstOf } from '../lib/condition.ts'
import { plural } from '../lib/format.ts'
import { backendsCondition, byTraffic } from '../pools/health.ts'

/** Nothing renews an imported certificate, so the page warns this many days before it expires. */
const FEW_DAYS = 14

const TONES: Readonly<Record<SiteStatus['state'], Tone>> = {
  live: 'good',
  pending: 'warn',
  degraded: 'warn',
  down: 'bad',
  maintenance: 'idle',
  off: 'idle',
}

/**
 * The site's state. It is not green while nothing shows whether its backends work.
 * @param site undefined if the name has traffic but is no site: a `server` block that the operator wrote, or a removed site
 */
export function siteCondition(
  site: SiteStatus | undefined,
  row: TrafficRow | undefined,
): Condition {
  if (site === undefined) return worstOf({ tone: 'idle', text: 'only counted' }, ...byTraffic(row))
  if (site.state === 'live' && row?.health === 'unknown')
    return { tone: 'idle', text: site.state, cause: row.cause }
  return { tone: TONES[site.state], text: site.state, cause: site.problems[0] ?? '' }
}

export function certificateCondition({
  state,
  source,
  daysLeft,
  error,
}: SiteCertificate): Condition {
  if (state === 'off') return { tone: 'idle', text: 'no TLS' }
  if (state !== 'valid')
    return { tone: state === 'failed' || state === 'partial' ? 'bad' : 'warn', text: state }
  const isEnding = source === 'imported' && (daysLeft ?? 0) < FEW_DAYS
  return {
    tone: error !== null || isEnding ? 'warn' : 'good',
    text: `${plural(daysLeft ?? 0, 'day')} left`,
  }
}

export function gatewaysCondition(gateways: SiteStatus['gateways']): Condition {
  const { serving } = gateways
  const { result, total } = siteVerdict(gateways)
  const tone = serving === 0 ? 'bad' : result === 'active' ? 'good' : 'warn'
  return { tone, text: `${thousands(serving)} of ${thousands(total)} serve it` }
}

/** Counts the backends of all the site's pools together. It is red if any one pool has no healthy backend, however good the sum looks. */
export function poolsCondition({ pools }: SiteStatus): Condition {
  const all = backendsCondition(pools.flatMap(({ servers }) => servers))
  const hasDead = pools.some(({ servers }) => backendsCondition(servers).tone === 'bad')
  return hasDead ? { ...all, tone: 'bad' } : all
}
