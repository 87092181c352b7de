/** Measures what a gateway needs of its host: see `USAGE`. */

import { UsageError } from '../lib/command-line.ts'
import { figure, lineBreaks, table, writeFigures } from './figures.ts'
import { measureGrowth } from './footprint/growth.ts'
import {
  type Durations,
  type Figure,
  measureIdle,
  measureLimited,
  measureMemory,
} from './footprint/small-host.ts'
import { describeSetup, setupText } from './host.ts'
import {
  COMMON_HELP,
  commonOptions,
  FLAG,
  listOf,
  oneOf,
  option,
  positive,
  readOptions,
  type Values,
  whole,
} from './options.ts'
import { inSession, requireNginx, type Session, within } from './session.ts'
import { failureOf, type Report, verdict } from './sites/report.ts'

export const USAGE = `Measures the memory and the idle CPU time of a gateway. Takes about 2 minutes.
The exit status is 1 if a figure is higher than it must be.

usage: scripts/bench footprint [options]

  --only LIST           some of these parts:
                          memory         nginx with two workers and a few sites, an old worker, and our processes
                          idle           CPU time of all processes of a host without visitors
                          limited        100 sites under load with a memory limit of 512 MB; needs root
                        or this, which runs only if it is named:
                          growth         time and memory of one host against the number of sites: about 8 minutes
  --sites LIST          growth: the numbers of sites, in ascending order (default 100,1000,5000)
  --seconds N           length of a load, and of an idle time (default 20)
  --write-docs          write the table into agent/docs/reference/benchmarks.md; not with --only
  --base-port N         first of 400 loopback ports (default 22400)
${COMMON_HELP}
`

const PARTS = {
  memory: measureMemory,
  idle: measureIdle,
  limited: measureLimited,
} satisfies Record<string, (session: Session, options: Durations) => Promise<Figure[]>>

const USUAL = Object.keys(PARTS) as readonly (keyof typeof PARTS)[]
const REMOVED_PARTS = { checks: 'growth', demo: 'growth' }

const OPTIONS = {
  ...commonOptions(22_400),
  only: option(listOf(oneOf([...USUAL, 'growth'], REMOVED_PARTS)), USUAL),
  sites: option(listOf(whole(1, 10_000)), [100, 1_000, 5_000]),
  seconds: option(positive, 20),
  writeDocs: FLAG,
}

type Options = Values<typeof OPTIONS>

export async function main(args: readonly string[]): Promise<number> {
  const options = readOptions(OPTIONS, args)
  const { only, sites, writeDocs } = options
  if (writeDocs && only !== USUAL)
    throw new UsageError('--write-docs needs a whole table: leave out --only')
  if (sites.some((count, at) => count <= (sites[at - 1] ?? 0)))
    throw new UsageError('--sites: each number must be larger than the one before')
  return inSession(options, async session => {
    const setup = setupText(describeSetup(session, requireNginx({ withMemory: true })))
    const reports = await measure(session, options)
    const text = [...reports.map(report => report.text), lineBreaks(setup)].join('\n\n')
    console.log(text)
    if (writeDocs && !reports.some(report => report.hasFailed))
      writeFigures('scripts/bench footprint', text)
    return reports.every(report => report.holds) ? 0 : 1
  })
}

/** A part that fails is reported, and the others are still measured. */
async function measure(session: Session, options: Options): Promise<Report[]> {
  const figures: Figure[] = []
  const others: Report[] = []
  for (const name of USUAL.filter(each => options.only.includes(each))) {
    try {
      figures.push(...(await within(session, name, own => PARTS[name](own, options))))
    } catch (error) {
      others.push(failureOf(name, error))
    }
  }
  if (options.only.includes('growth')) {
    const report = within(session, 'growth', own => measureGrowth(own, options))
    others.push(await report.catch(error => failureOf('growth', error)))
  }
  return figures.length === 0 ? others : [reportOf(figures), ...others]
}

function reportOf(figures: readonly Figure[]): Report {
  const holds = ({ value, must = Number.POSITIVE_INFINITY }: Figure): boolean => value <= must
  const rows = figures.map(each => [
    each.label,
    figure(each.value),
    ...(each.must === undefined ? ['', ''] : [`≤ ${each.must}`, verdict(holds(each))]),
  ])
  return {
    text: table([['footprint', 'measured', 'must', ''], ...rows]),
    holds: figures.every(holds),
  }
}
