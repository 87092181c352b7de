/** How commands wait for sites, and what they say of them. */

import { setTimeout as pause } from 'node:timers/promises'
import { firstLines } from '../../../cli/changes.ts'
import { CommandError, EXIT } from '../../../cli/command-error.ts'
import { type Context, formatTable } from '../../../cli/context.ts'
import { thousands } from '../../../lib/thousands.ts'
import { activeLines } from '../../../model/gateways/progress-text.ts'
import { type FleetRules, WITH_EDGES_PATH } from '../../../model/gateways/report.ts'
import { KEEPS_EARLIER } from '../../../model/rules/compiled.ts'
import { membersFor } from '../../../model/rules/groups.ts'
import {
  type LackingGateway,
  SITES_PATH,
  type SiteChanged,
  type SiteList,
  type SiteStatus,
} from '../../../model/sites/api-types.ts'
import {
  faultyOf,
  gatewayCount,
  isOffEdge,
  lackingNames,
  lacksOf,
} from '../../../model/sites/gateway-count.ts'
import { awaitAllServed } from '../../certificates/commands.ts'
import {
  gatewaysOf,
  lackLines,
  OBSTACLE_MS,
  ON_ITS_WAY,
  patienceFor,
  whyNoGateway,
} from '../status.ts'

export const WAIT_MS = 120_000
const GATEWAYS_MS = 30_000
const POLL_MS = 100

/**
 * Waits while a change or a certificate of these sites is on its way.
 * @param known their state, if a write has waited for it already
 */
export async function awaitSites(
  context: Context,
  names: readonly string[],
  waitMs = WAIT_MS,
  known?: readonly SiteStatus[],
): Promise<readonly SiteStatus[]> {
  const startedAt = performance.now() - (known ? OBSTACLE_MS : 0)
  const wanted = new Set(names)
  const search = names.length === 1 ? `?search=${encodeURIComponent(names[0] ?? '')}` : ''
  const read = async (): Promise<readonly SiteStatus[]> =>
    (await context.client.get<SiteList>(SITES_PATH + search)).sites.filter(({ name }) =>
      wanted.has(name),
    )
  let sites = known ?? (await read())
  let hasOrdered = false
  for (let hasTold = context.json; ; ) {
    const waitedMs = performance.now() - startedAt
    const late = sites.find(site => waitedMs < Math.min(waitMs, patienceOf(site)))
    if (late === undefined) break
    hasOrdered ||= sites.some(({ certificate }) =>
      ['waiting', 'ordering'].includes(certificate.state),
    )
    if (!hasTold && late.certificate.source === 'acme' && !late.gateways.lacking.some(holdsOrder)) {
      context.stderr.write(
        `waiting for the certificate of ${late.name}: ${late.certificate.summary}\n`,
      )
      hasTold = true
    }
    await pause(POLL_MS + sites.length)
    // The sites are stored, so a request that fails now must not make the command say otherwise.
    sites = await read().catch(() => sites)
  }
  if (hasOrdered) await awaitAllServed(context)
  return sites
}

function patienceOf({ certificate, gateways: { serving, lacking } }: SiteStatus): number {
  // The order waits for gateways that lack the site.
  const isOrdered =
    certificate.state === 'ordering' ||
    (certificate.state === 'waiting' && serving > 0 && !lacking.some(holdsOrder))
  return isOrdered ? Infinity : patienceFor(lacking, GATEWAYS_MS)
}

function holdsOrder({ isEdge, state }: LackingGateway): boolean {
  return !isEdge || state === 'waiting'
}

/** Nothing if all have the site, except for edges that are off. */
function gatewayLines(gateways: SiteStatus['gateways']): string[] {
  const { lacking, hasEdges } = gateways
  if (faultyOf(gateways).length === 0) return []
  return hasEdges ? activeLines(gatewayCount(gateways), lacksOf(lacking)) : lackLines(lacking)
}

/** @throws CommandError unless all gateways serve these sites as they are stored, with their certificates */
export function requireInForce(sites: readonly SiteStatus[]): void {
  const lines = sites.flatMap(({ name, state, certificate, gateways }) => {
    const { serving, lacking } = gateways
    const isReady = state === 'off' || certificate.state === 'valid' || certificate.state === 'off'
    return [
      ...(serving + lacking.length === 0 ? [whyNoGateway(gateways)] : gatewayLines(gateways)),
      ...(isReady ? [] : [`certificate: ${certificate.summary}`]),
    ].map(line => (sites.length > 1 ? `${name}: ${line}` : line))
  })
  if (lines.length > 0) throw notInForce(lines)
}

/**
 * Waits for the gateways that still lacked a write when the leader responded.
 * @throws CommandError if some go on lacking it
 */
export async function awaitLacking(
  context: Context,
  changed: Pick<SiteChanged, 'name' | 'site' | 'before' | 'lacking' | 'hasEdges'>,
): Promise<SiteStatus['gateways']> {
  const startedAt = performance.now() - OBSTACLE_MS
  const versions = [changed.before, changed.site?.spec]
  let gateways: SiteStatus['gateways'] = { serving: 0, lacking: changed.lacking }
  let index: number | undefined
  // The response to the write does not say how many gateways have the change.
  let lacksCount = changed.hasEdges && (changed.site === null || changed.lacking.length > 0)
  while (lacksCount || performance.now() - startedAt < patienceFor(gateways.lacking, GATEWAYS_MS)) {
    lacksCount = false
    await pause(POLL_MS)
    const fleet = await context.client.get<FleetRules>(WITH_EDGES_PATH).catch(() => null)
    if (fleet === null) continue
    index ??= fleet.index
    const goal = { reloaded: changed.site === null ? index : 0, inForce: index }
    const { hasEdges, edges = [] } = fleet
    gateways = {
      ...gatewaysOf(
        changed.name,
        goal,
        membersFor(fleet.gateways, versions),
        membersFor(edges, versions),
      ),
      ...(hasEdges && { hasEdges }),
    }
  }
  const lines = gatewayLines(gateways)
  if (lines.length > 0) throw notInForce(lines)
  return gateways
}

/** For a site that was removed as a rule, so that no gateway has been asked yet. @throws CommandError */
export async function awaitRemoval(
  context: Context,
  name: string,
  before: SiteChanged['before'],
): Promise<void> {
  const lacking = [{ node: 'the gateways', state: 'waiting', detail: ON_ITS_WAY }] as const
  await awaitLacking(context, { name, site: null, before, lacking })
}

function notInForce(lines: readonly string[]): CommandError {
  const title = 'stored, but not in force everywhere; the cluster keeps trying:'
  return new CommandError(EXIT.unsettled, [title, ...firstLines(lines)].join('\n'), null)
}

/** A line for each part: servers, certificate, gateways. */
export function partLines(site: SiteStatus, isPreview = false): string[] {
  const { pools, certificate, gateways } = site
  const verb = site.state === 'off' ? 'have switched it off' : 'serve it'
  const closed = site.state === 'maintenance' ? ', closed for maintenance' : ''
  const others = [...new Set(gateways.lacking.map(lackWords))].map(words => {
    return `; ${words} ${lackingNames(gateways.lacking.filter(each => lackWords(each) === words))}`
  })
  const share = gateways.hasEdges
    ? `in force on ${shareText(gateways)}`
    : `${shareText(gateways)} ${verb}`
  const rows = [
    ...pools.map(pool => [
      'servers',
      `${pools.length > 1 ? `${pool.paths.join(' ')}: ` : ''}${serversText(pool)}`,
    ]),
    ...(pools.length === 0 ? [['servers', 'none needed']] : []),
    ['certificate', certificate.summary],
    ...(isPreview ? [] : [['gateways', `${share}${closed}${others.join('')}`]]),
  ]
  return formatTable(rows).split('\n')
}

/** Such as `2 of 3 in europe`. */
function shareText(gateways: SiteStatus['gateways']): string {
  const { serving, group } = gateways
  return `${thousands(serving)} of ${thousands(gatewayCount(gateways))}${group === undefined ? '' : ` in ${group}`}`
}

function lackWords(gateway: LackingGateway): string {
  const { state, detail } = gateway
  if (isOffEdge(gateway)) return 'off:'
  if (state !== 'partial') return 'not'
  return detail.includes(KEEPS_EARLIER) ? 'the earlier version:' : 'only in part:'
}

function serversText({ name, servers }: SiteStatus['pools'][number]): string {
  if (servers.length === 0) return `none has registered in the pool ${name}`
  const up = servers.filter(({ state }) => state === 'up')
  const notes = servers.flatMap(({ address, state, healthy, detail }) => {
    if (state !== 'up') return `${address} ${state === 'drain' ? 'is drained' : 'is down'}`
    return healthy ? [] : `${address}: ${detail}`
  })
  const isChecked = up.length === 0 || up.some(({ healthy }) => healthy !== null)
  const count = `${up.filter(({ healthy }) => healthy).length} of ${servers.length} healthy`
  return `${[isChecked ? count : `${up.length} up`, ...firstLines(notes)].join('; ')} (pool ${name})`
}

export function deadPoolWarnings({ state, pools }: SiteStatus): string[] {
  const dead = pools.filter(({ servers }) =>
    servers.every(each => each.healthy === false || each.state !== 'up'),
  )
  return state === 'off'
    ? []
    : dead.map(
        ({ name }) =>
          `no server of the pool ${name} is healthy, so visitors may get errors until one is`,
      )
}

export function siteTable(sites: readonly SiteStatus[]): string {
  const rows = sites.map(({ name, names, state, pools, certificate, gateways, summary }) => {
    const servers = pools.flatMap(pool => pool.servers)
    const serving = servers.filter(each => each.state === 'up' && each.healthy !== false)
    const { source, daysLeft } = certificate
    return [
      names.length > 1 ? `${name} +${names.length - 1}` : name,
      state,
      pools.length === 0 ? '-' : `${serving.length} of ${servers.length}`,
      source === 'off'
        ? '-'
        : `${source}, ${certificate.state === 'valid' ? `${daysLeft} days` : certificate.state}`,
      shareText(gateways),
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
  return [table, ...(problems.length > 0 ? ['', ...firstLines(problems)] : [])].join('\n')
}
