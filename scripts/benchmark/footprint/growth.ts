/** Time and memory of one host against the number of its sites. */

import { setTimeout as sleep } from 'node:timers/promises'
import { timeOf } from '../client.ts'
import { figure, median, table, thousands } from '../figures.ts'
import type { Session } from '../session.ts'
import { command } from '../sites/fleet.ts'
import { type Report, verdict } from '../sites/report.ts'
import { Hosts, sumOf } from './hosts.ts'
import { type Durations, SETTLE_MS } from './small-host.ts'

const NEW_SITES = 3

type Column = ReadonlyMap<string, number>

/** A row holds if it grows less than the number of sites between the last two sizes. */
export async function measureGrowth(
  session: Session,
  { sites, seconds }: Durations & { readonly sites: readonly number[] },
): Promise<Report> {
  const hosts = await Hosts.start(session, { nodes: 1 })
  // A cluster has at most 1,000 certificates.
  await hosts.importWildcard()
  const columns: Column[] = []
  for (const count of sites) {
    columns.push(await measureWith(hosts, count, seconds))
    console.error(
      `${thousands(count)} sites: ${[...(columns.at(-1)?.values() ?? [])].map(figure).join(' ')}`,
    )
  }
  const growthOf = (values: readonly number[]): number =>
    (values.at(-1) ?? 0) / (values.at(-2) ?? Number.NaN)
  const rows = [...(columns[0]?.keys() ?? [])].map(label => {
    const values = columns.map(column => column.get(label) ?? Number.NaN)
    return { label, values, holds: sites.length < 2 || growthOf(values) <= growthOf(sites) }
  })
  const text = table([
    ['sites', ...sites.map(thousands), ''],
    ...rows.map(({ label, values, holds }) => [label, ...values.map(figure), verdict(holds)]),
  ])
  return { text, holds: rows.every(({ holds }) => holds) }
}

async function measureWith(hosts: Hosts, count: number, seconds: number): Promise<Column> {
  const applyMs = await timeOf(() => hosts.apply(count))
  const timesMs: number[] = []
  await sleep(SETTLE_MS)
  const cpu = await hosts.cpuDuring(async () => {
    while (timesMs.length < NEW_SITES) timesMs.push(await hosts.addSite())
  })
  await sleep(SETTLE_MS)
  const idle = sumOf(await hosts.idleCpu(seconds))
  const secondsOf = async (...words: string[]): Promise<number> =>
    (await timeOf(() => command(hosts.node, words))) / 1000
  const { nginx = 0, agent = 0, compiler = 0 } = hosts.memory()
  return new Map([
    ['`apply` of the further sites, s', applyMs / 1000],
    ['`site set`, s', median(timesMs) / 1000],
    ...['nginx', 'agent', 'compiler'].map(
      name =>
        [
          `its CPU time in the ${name === 'nginx' ? 'reload' : name}, ms`,
          (cpu[name] ?? 0) / NEW_SITES,
        ] as const,
    ),
    ['`status`, s', await secondsOf('status')],
    ['`site list`, s', await secondsOf('site', 'list')],
    ['idle, % of a core', idle],
    ['memory of nginx, MiB', nginx],
    ['memory of the agent, MiB', agent],
    ['memory of the compiler, MiB', compiler],
  ])
}
