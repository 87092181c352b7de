/**
 * Formats the status of sites as text: the lines about backends, certificate and gateways that
 * `site set` and `site show` print, and the table of `site list`.
 *
 * A backend's `state` is what the operator has set: `up`, `drain` or `down`. `healthy` is the
 * result of its health check. `firstLines` shortens a long list of lines.
 */

import { formatTable, joinLines } from '../../../cli/context.ts'
import { firstLines, thousands } from '../../../lib/pure/format.ts'
import { isReason } from '../../../types/gateways/reasons.ts'
import type { Behind } from '../../model/gateways/verdict.ts'
import { isUnobserved, unobservedBackends } from '../../model/health/site.ts'
import type { SiteStatus } from '../../model/sites/api-types.ts'
import { namesBehind, siteVerdict } from '../../model/sites/gateways.ts'
import { isCertificateProblem } from '../../model/sites/problems.ts'

interface PartOptions {
  readonly isPreview?: boolean
  /**
   * True if the site's problems are printed next. The lines then omit the causes of failures,
   * because the problems give them.
   */
  readonly isBeforeProblems?: boolean
}

/**
 * Returns a line for each part of a site's status, such as:
 *
 *     backends     2 of 2 healthy (pool shop.example)
 *     gateways     2 of 3 serve it; not node3
 */
export function siteStatusLines(site: SiteStatus, options: PartOptions = {}): string[] {
  const { pools, certificate, gateways } = site
  const { isPreview = false, isBeforeProblems = false } = options
  const withCauses = !isBeforeProblems || site.problems.length === 0

  // The line "gateways" counts the gateways that serve the site. It then names the other gateways,
  // grouped by the reason why they are behind.
  const verb = site.state === 'off' ? 'have switched it off' : 'serve it'
  const closed = site.state === 'maintenance' ? ', closed for maintenance' : ''
  const { behind } = siteVerdict(gateways)
  const others = [...new Set(behind.map(behindLabel))].map(
    label => `; ${label} ${namesBehind(behind.filter(gateway => behindLabel(gateway) === label))}`,
  )
  const servingText = gateways.hasEdges
    ? `active on ${servingCountText(gateways)}`
    : `${servingCountText(gateways)} ${verb}`

  const rows = [
    ...pools.map(pool => [
      'backends',
      `${pools.length > 1 ? `${pool.paths.join(' ')}: ` : ''}${backendsText(pool, withCauses)}`,
    ]),
    ...(pools.length === 0 ? [['backends', 'none needed']] : []),
    [
      'certificate',
      withCauses || !isCertificateProblem(certificate) ? certificate.summary : certificate.state,
    ],
    ...(isPreview ? [] : [['gateways', `${servingText}${closed}${others.join('')}`]]),
  ]
  return formatTable(rows).split('\n')
}

/** Returns a text such as `2 of 3 in europe`. */
function servingCountText(gateways: SiteStatus['gateways']): string {
  const { serving, group } = gateways
  return `${thousands(serving)} of ${thousands(siteVerdict(gateways).total)}${group === undefined ? '' : ` in ${group}`}`
}

/**
 * Returns the label for a gateway that is behind, such as `not` in `2 of 3 serve it; not node3`.
 * The `obstacle` says why it is behind: `offline` is an edge that gives no report, and `partial` is
 * a gateway that serves only a part of the site, or an earlier version.
 */
function behindLabel(gateway: Behind): string {
  if (gateway.obstacle === 'offline') return 'off:'
  if (gateway.obstacle !== 'partial') return 'not'
  return isReason(gateway, 'site-outdated') ? 'the earlier version:' : 'only in part:'
}

/**
 * Counts a pool's healthy backends, and adds a note on each backend that is drained, down or not
 * healthy.
 */
function backendsText({ name, servers }: SiteStatus['pools'][number], withCauses: boolean): string {
  if (servers.length === 0) return `no backend has registered in the pool ${name}`
  const up = servers.filter(({ state }) => state === 'up')
  const notes = servers.flatMap(({ address, state, healthy, detail }) => {
    if (state !== 'up') return `${address} ${state === 'drain' ? 'is drained' : 'is down'}`
    if (healthy && isUnobserved({ healthy, detail }))
      return `${address}: no response, but ${detail}`
    // `healthy` is null for a backend without a check result.
    return healthy || (healthy === false && !withCauses) ? [] : `${address}: ${detail}`
  })
  const checked = up.filter(server => server.healthy !== null && !isUnobserved(server))
  const isChecked = up.length === 0 || checked.length > 0
  const count = `${checked.filter(({ healthy }) => healthy).length} of ${servers.length} healthy`
  return `${[isChecked ? count : `${up.length} up`, ...firstLines(notes)].join('; ')} (pool ${name})`
}

export function siteTable(sites: readonly SiteStatus[]): string {
  const rows = sites.map(({ name, names, state, pools, certificate, gateways, summary }) => {
    const servers = pools.flatMap(pool => pool.servers)
    const serving = servers.filter(server => server.state === 'up' && server.healthy !== false)
    const unknown = unobservedBackends({ pools }).length
    const { source, daysLeft } = certificate
    const validity = certificate.state === 'valid' ? `${daysLeft} days` : certificate.state
    return [
      names.length > 1 ? `${name} +${names.length - 1}` : name,
      state,
      pools.length === 0
        ? '-'
        : `${serving.length} of ${servers.length}${unknown > 0 ? `, ${unknown} unknown` : ''}`,
      source === 'off' ? '-' : `${source}, ${validity}`,
      servingCountText(gateways),
      summary,
    ]
  })

  const problems = sites.flatMap(({ name, problems: own }) =>
    own.map(problem => `${name}: ${problem}`),
  )
  const table = formatTable([
    ['SITE', 'STATE', 'SERVERS', 'CERTIFICATE', 'GATEWAYS', 'REQUESTS'],
    ...rows,
  ])
  return problems.length > 0 ? `${table}\n\n${joinLines(firstLines(problems))}` : table
}
