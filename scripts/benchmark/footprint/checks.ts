/** What many sites with health checks do to the store and cost a host, beside another build and HAProxy. */

import { setTimeout as sleep } from 'node:timers/promises'
import { ROOT } from '../../lib/layout.ts'
import { buildOfCommit, RELEASES } from '../../lib/other-builds.ts'
import { figure, table, thousands } from '../figures.ts'
import { type Session, within } from '../session.ts'
import { type Report, verdict } from '../sites/report.ts'
import { type CheckCost, measureHaproxy } from './backends.ts'
import { CheckedSites } from './checked-sites.ts'
import { sumOf } from './hosts.ts'
import { type Durations, FEW_SITES } from './small-host.ts'

const SITE_CHANGES = 2
const MUST = { readCpuMs: 100, timesHaproxy: 2.5, manyMiB: 250, fewMiBMore: 25, checksShare: 0.95 }

interface Options extends Durations {
  /** the number of sites */
  readonly checked: number
  /** a release or a commit */
  readonly base: string
}

/** While sites are applied, changed and failing. */
interface Disturbance {
  readonly elections: number
  readonly readCpuMs: number
}

/** Without visitors or changes. */
interface Calm extends CheckCost {
  /** of each host, by program */
  readonly memory: readonly Record<string, number>[]
  readonly banMs: number
}

interface Measured {
  readonly few: Calm
  readonly many: Calm & Disturbance
  /** with twice as many sites; not measured for the base */
  readonly twice: Disturbance | null
}

interface Row {
  readonly label: string
  readonly of: (measured: Measured) => number | undefined
  readonly atMost?: number
  readonly atLeast?: number
}

/** The builds run one after the other, because each would slow the other down and share its pages. */
export async function measureChecks(session: Session, options: Options): Promise<Report> {
  const { checked, seconds, base: name } = options
  const baseBuild = buildOfCommit((RELEASES as Record<string, string>)[name] ?? name)
  const ours = await within(session, 'ours', own => measureBuild(own, ROOT, options))
  const haproxy = await within(session, 'haproxy', own => measureHaproxy(own, checked, seconds / 2))
  const base = await within(session, 'base', own => measureBuild(own, baseBuild, options))
  const rows = rowsOf(checked, base, haproxy)
  const cells = rows.map(row => [
    row.label,
    ...[base, ours].map(measured => textOf(row.of(measured))),
    ...mustOf(row, ours),
  ])
  return {
    text: table([
      ['three nodes, each site with `--check`', name, 'this build', 'must', ''],
      ...cells,
    ]),
    holds: rows.every(row => holds(row, ours)),
  }
}

async function measureBuild(
  session: Session,
  build: string,
  { checked, seconds }: Options,
): Promise<Measured> {
  const sites = await CheckedSites.start(session, build)
  const logged = <Figures>(count: number, figures: Figures): Figures => {
    const text = JSON.stringify(figures, (_, value) =>
      typeof value === 'number' ? Math.round(value) : value,
    )
    console.error(`${build}, ${count} sites: ${text}`)
    return figures
  }
  await sites.apply(FEW_SITES)
  const few = logged(FEW_SITES, await measureCalm(sites, seconds / 2))
  const disturbance = logged(checked, await disturb(sites, checked, seconds / 2))
  const calm = logged(checked, await measureCalm(sites, seconds))
  const twice =
    build === ROOT ? logged(2 * checked, await disturb(sites, 2 * checked, seconds / 2)) : null
  return { few, many: { ...disturbance, ...calm }, twice }
}

/** The first half of the time lets the processes digest the last change. */
async function measureCalm(sites: CheckedSites, seconds: number): Promise<Calm> {
  await sleep((seconds * 1000) / 2)
  const cost = await sites.costOfChecks(seconds / 2)
  const memory = sites.memory()
  return { ...cost, memory, banMs: await sites.banMs() }
}

async function disturb(sites: CheckedSites, count: number, seconds: number): Promise<Disturbance> {
  const firstTerm = await sites.term()
  const readCpuMs = await sites.longestReadDuring(async () => {
    await sites.apply(count)
    for (let change = 0; change < SITE_CHANGES; change++) await sites.setSite()
    await sites.failBackends(seconds)
  })
  return { elections: (await sites.term()) - firstTerm, readCpuMs }
}

function rowsOf(sites: number, base: Measured, haproxy: CheckCost | null): Row[] {
  const many = `${thousands(sites)} sites`
  const twice = `with ${thousands(2 * sites)}`
  const perCheck = ({ cpu, checksPerSecond }: CheckCost): number => cpu / checksPerSecond
  return [
    {
      label: `elections while ${many} are applied, changed and failing`,
      of: m => m.many.elections,
      atMost: 0,
    },
    { label: twice, of: m => m.twice?.elections, atMost: 0 },
    {
      label: "most CPU time of the store's thread while one read waits meanwhile, ms",
      of: m => m.many.readCpuMs,
      atMost: MUST.readCpuMs,
    },
    { label: twice, of: m => m.twice?.readCpuMs },
    {
      label: `checks a second that the backends of ${many} get`,
      of: m => m.many.checksPerSecond,
      atLeast: MUST.checksShare * 2 * sites,
    },
    { label: 'CPU time of the busiest agent with its children, % of a core', of: m => m.many.cpu },
    ...(haproxy === null
      ? []
      : [
          {
            label: `for each check, divided by HAProxy's (${figure(haproxy.cpu)} % for ${thousands(haproxy.checksPerSecond)} a second)`,
            of: (m: Measured) => perCheck(m.many) / perCheck(haproxy),
            atMost: MUST.timesHaproxy,
          },
        ]),
    {
      label: `memory of our processes with ${many}, mean of the hosts, MiB`,
      of: m => meanMiB(m.many),
      atMost: MUST.manyMiB,
    },
    { label: 'on the host with the most', of: m => Math.max(...m.many.memory.map(sumOf)) },
    {
      label: `with ${FEW_SITES} sites, mean of the hosts`,
      of: m => meanMiB(m.few),
      atMost: meanMiB(base.few) + MUST.fewMiBMore,
    },
    {
      label: `until a ban is active on all gateways with ${FEW_SITES} sites, median, ms`,
      of: m => m.few.banMs,
      atMost: base.few.banMs,
    },
    { label: `with ${many}`, of: m => m.many.banMs, atMost: base.many.banMs },
  ]
}

function meanMiB({ memory }: Calm): number {
  return memory.reduce((sum, host) => sum + sumOf(host), 0) / memory.length
}

function holds(
  { of, atLeast = 0, atMost = Number.POSITIVE_INFINITY }: Row,
  ours: Measured,
): boolean {
  const value = of(ours) ?? Number.NaN
  return value >= atLeast && value <= atMost
}

/** The cells of the limit and of the verdict. */
function mustOf(row: Row, ours: Measured): string[] {
  if (row.atMost !== undefined) return [`≤ ${textOf(row.atMost)}`, verdict(holds(row, ours))]
  if (row.atLeast !== undefined) return [`≥ ${textOf(row.atLeast)}`, verdict(holds(row, ours))]
  return ['', '']
}

function textOf(value: number | undefined): string {
  if (value === undefined) return ''
  return Number.isInteger(value) ? thousands(value) : figure(value)
}
