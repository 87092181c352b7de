/** Whether a request costs as much with many entries, limits and pools as with few. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { RuleChange } from '../../../agent/src/model/rules/api-types.ts'
import type { NodePlace } from '../../lib/layout.ts'
import { until } from '../../lib/until.ts'
import { table, thousands } from '../figures.ts'
import { writeRules } from '../rules/fleet.ts'
import { ask, compile, type Fleet, sideOf, siteOf, startFleet } from './fleet.ts'
import { pagePort } from './pages.ts'
import { type Report, ratioText, verdict } from './report.ts'
import { AMPLE_RATE, BURST_MAX, lists, paths, poolOf } from './rule-sets.ts'
import { againstPlain, plainPages, type Stage } from './stage.ts'
import { type PageRequest, pageVisitor } from './visitors.ts'

const FEW = 10
/** How much more a request may cost with many. */
const GROWTH_MAX = 1.1
/** Until the agents have digested a large change. */
const SETTLE_MS = 1_000

interface Series {
  readonly many: number
  /** the rules for this count; they include those for a smaller one */
  rules(count: number, servers: readonly string[]): RuleChange[]
  /** the measured requests, by label */
  requests(count: number): Readonly<Record<string, PageRequest>>
  /** whether the last of these rules is in force */
  applies(port: number, count: number): Promise<boolean>
}

/** @param matchOf the condition of a limit @param requestOf a request that matches it */
function limits(
  by: string,
  matchOf: (at: number) => string,
  requestOf: (at: number) => PageRequest,
): Series {
  const ample = { rate: `${AMPLE_RATE}/s`, burst: BURST_MAX }
  return {
    many: 1_000,
    rules: count =>
      Array.from({ length: count }, (_, at) => {
        const rule = { ...(at === count - 1 ? { rate: '1/m' } : ample), match: [matchOf(at)] }
        return { kind: 'limit', id: `limit${at}`, rule }
      }),
    requests: count => ({
      [`limits by ${by}, one matches`]: requestOf(count - 2),
      [`limits by ${by}, none matches`]: requestOf(count),
    }),
    applies: async (port, count) => (await ask(port, requestOf(count - 1))).status === 429,
  }
}

/** The long lists come last: they stay, because removing them takes a minute. */
const SERIES = {
  'flat-hosts': limits(
    'host',
    at => `host:site${at}.example`,
    at => ({ host: `site${at}.example` }),
  ),
  'flat-wildcards': limits(
    'wildcard host',
    at => `host:*.site${at}.example`,
    at => ({ host: `www.site${at}.example` }),
  ),
  'flat-paths': limits(
    'path below `/api`',
    at => `path:/api/v${at}`,
    at => ({ path: `/api/v${at}/page` }),
  ),
  'flat-headers': limits(
    'header value',
    at => `header:X-Plan=plan${at}`,
    at => ({ headers: { 'X-Plan': `plan${at}` } }),
  ),
  'flat-pools': {
    many: 1_000,
    // Each has servers of its own, which no request reaches. Only the last has those of the origin.
    rules: (count, servers) =>
      Array.from({ length: count }, (_, at) => {
        const own = [1, 2].map(last => `127.${1 + (at >> 8)}.${at & 255}.${last}:9`)
        return poolOf(at === count - 1 ? servers : own, { id: `pool${at}.example` })
      }),
    requests: count => ({ 'pools, chosen by `$host`': { host: `pool${count - 1}.example` } }),
    applies: async (port, count) =>
      (await ask(port, { host: `pool${count - 1}.example` })).status === 200,
  },
  'flat-entries': {
    many: 100_000,
    rules: count => lists(count),
    requests: () => ({ 'denied networks and redirects': {} }),
    applies: async (port, count) =>
      (await ask(port, { path: paths(count).at(-1) ?? '' })).status === 301,
  },
} satisfies Record<string, Series>

export type SeriesName = keyof typeof SERIES
export const SERIES_NAMES = Object.keys(SERIES) as SeriesName[]

/** The ratios to a plain nginx with a pool alone, by label. */
type Ratios = Record<string, number>

export async function measureFlatness(given: Stage, names: readonly SeriesName[]): Promise<Report> {
  const stage = { ...given, seconds: given.seconds / 2 }
  const site = (node: NodePlace): string =>
    siteOf(pagePort(node), 'shop') + siteOf(pagePort(node), '$host', '~^pool')
  const fleet = await startFleet(stage.session, 'manual', site)
  await compile(fleet, [poolOf(stage.origin.servers)])
  const rows: string[][] = []
  let holds = true
  for (const name of SERIES_NAMES.filter(each => names.includes(each))) {
    const series: Series = SERIES[name]
    const few = await measureAt(stage, fleet, series, FEW)
    const many = await measureAt(stage, fleet, series, series.many)
    for (const label of Object.keys(few.live)) {
      const ways = (['compiled', 'live'] as const).map(
        way => [few[way][label] ?? 0, many[way][label] ?? 0] as const,
      )
      const isFlat = ways.every(([ofFew, ofMany]) => ofMany <= ofFew * GROWTH_MAX)
      holds &&= isFlat
      rows.push([
        `${thousands(series.many)} ${label}`,
        ...ways.flat().map(ratioText),
        verdict(isFlat),
      ])
      console.error(rows.at(-1)?.join('  '))
    }
    if (name === 'flat-entries') continue
    await compile(
      fleet,
      series.rules(series.many, []).map(change => ({ ...change, rule: null })),
    )
  }
  const head = [
    'CPU time, divided by that of plain nginx with a pool alone',
    `compiled, ${FEW}`,
    'all',
    `live, ${FEW}`,
    'all',
    `≤ ${GROWTH_MAX} times`,
  ]
  return { text: table([head, ...rows]), holds }
}

async function measureAt(
  stage: Stage,
  fleet: Fleet,
  series: Series,
  count: number,
): Promise<Record<'live' | 'compiled', Ratios>> {
  const port = pagePort(fleet.node)
  const measure = async (): Promise<Ratios> => {
    await until('the last rule applies', () => series.applies(port, count))
    await sleep(SETTLE_MS)
    const ratios: Ratios = {}
    for (const [label, request] of Object.entries(series.requests(count))) {
      const side = sideOf(fleet.node, () => pageVisitor(port, request))
      ratios[label] = (await againstPlain(stage, side, plainPages('pool'))).ratio
    }
    return ratios
  }
  await writeRules(fleet.node, series.rules(count, stage.origin.servers))
  const live = await measure()
  await compile(fleet, [])
  return { live, compiled: await measure() }
}
