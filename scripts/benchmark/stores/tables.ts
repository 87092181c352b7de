/** Results as Markdown tables. */

import { grouped } from '../../lib/grouped.ts'
import { figure, median, rounded, table, thousands } from '../figures.ts'
import { setupText } from '../host.ts'
import { isThroughNginx, shownName, TARGET_SPECS } from '../servers/cluster.ts'
import { diskLimit } from './disk.ts'
import type { GoalResult } from './ratios.ts'
import type { Run } from './summary.ts'
import { type Measurement, pointName, type ScenarioSummary, type Summary } from './summary.ts'

const HEAD = ['target', 'c', 'op/s', 'range', 'p50 ms', 'p99 ms', 'CPU µs/op']

/** If other processes use more of the CPU than this, not even ratios are reliable. */
const OTHERS_PERCENT_MAX = 10
const GOALS_HEAD = ['ratio', 'goal', 'measured', 'with own connections', "nginx's limit", '']

/** Host, versions, options and command line of a run. */
export function headText(run: Omit<Run, 'measurements' | 'samples' | 'failed'>): string {
  const { nodes, repetitions, seconds, keys, stored, valueBytes } = run.options
  const among = stored === 0 ? '' : ` among ${stored}`
  return [
    setupText(run),
    `${nodes} nodes; ${repetitions} repetitions of ${seconds} s, ${keys} keys${among}, values of ${valueBytes} bytes`,
    `\`${run.command}\``,
  ].join('\n')
}

/** One table per load. It has a column for errors only if there were any, and one for the disk's limit if `run` has measured it. */
export function tablesText(
  results: readonly Summary[],
  run?: Pick<Run, 'samples' | 'options'>,
): string {
  const limitCells = (result: Summary): string[] => {
    const limit = run && diskLimit(result, run.samples, run.options.valueBytes)
    return limit ? [thousands(limit)] : []
  }
  const loads = [...new Set(results.map(({ load }) => load))]
  return loads
    .map(load => {
      const shown = results.filter(result => result.load === load)
      const hasErrors = shown.some(({ errors }) => errors > 0)
      const hasLimits = shown.flatMap(limitCells).length > 0
      const rows = shown.map(result => [
        ...row(result),
        ...limitCells(result),
        ...(hasErrors ? [errorsOf(result)] : []),
      ])
      const head = [
        ...HEAD,
        ...(hasLimits ? ["disk's limit"] : []),
        ...(hasErrors ? ['errors'] : []),
      ]
      return `### ${load}\n\n${table([head, ...rows])}\n`
    })
    .join('\n')
}

/** One row per figure, one column per store. Disk limits have a table of their own. */
export function scenariosText(results: readonly ScenarioSummary[]): string {
  const [limits, figures] = [true, false].map(ofDisk =>
    results.filter(({ target }) => (target === 'disk') === ofDisk),
  )
  return [
    ...sectionOf('Limits of the disk', limits ?? []),
    ...sectionOf('Scenarios', figures ?? []),
  ].join('\n')
}

function sectionOf(title: string, results: readonly ScenarioSummary[]): string[] {
  if (results.length === 0) return []
  const targets = [...new Set(results.map(({ target }) => target))]
  const rows = [...grouped(results, ({ scenario }) => scenario)].map(([scenario, whose]) => {
    const cells = targets.map(target => spread(whose.find(one => one.target === target)))
    return [`${scenario}, ${whose[0]?.unit}`, ...cells]
  })
  return [`### ${title}\n\n${table([['median (range)', ...targets], ...rows])}\n`]
}

function spread(result: ScenarioSummary | undefined): string {
  if (result === undefined) return ''
  const { median, range, times } = result
  const [low, high] = range.map(figure)
  return times === 1 ? figure(median) : `${figure(median)} (${low} – ${high})`
}

export function goalsText(goals: readonly GoalResult[]): string {
  if (goals.length === 0) return ''
  const rows = goals.map(({ ratio, bound, value, measured, ownConnections, limit, reached }) => [
    ratio,
    `${bound === 'at least' ? '≥' : '≤'} ${value}`,
    measured.toFixed(2),
    ownConnections?.toFixed(2) ?? '',
    limit?.toFixed(2) ?? '',
    reached ? 'reached' : 'not reached',
  ])
  return `### Goals\n\n${table([GOALS_HEAD, ...rows])}\n`
}

/** The ratios to the checkout of `--compare`. */
export function comparisonText(
  results: readonly Summary[],
  ratios: Readonly<Record<string, number>>,
): string {
  const rows = results.flatMap(({ load, concurrency, target }) => {
    if (TARGET_SPECS[target].peer !== 'compared') return []
    const path = isThroughNginx(target) ? '-nginx' : ''
    const cells = ['', '-p99', '-cpu'].map(suffix => {
      const [own, control] = ['', '-control'].map(whose =>
        ratios[`${load}${path}${whose}${suffix}/c${concurrency}/${shownName(target)}`]?.toFixed(2),
      )
      return `${own ?? ''}${control === undefined ? '' : ` (${control})`}`
    })
    return [[`${load}${path && ' through nginx'}`, String(concurrency), ...cells]]
  })
  if (rows.length === 0) return ''
  const hasControl = results.some(({ target }) => TARGET_SPECS[target].peer === 'control')
  const control = hasControl
    ? 'In parentheses: a second cluster of the base. A ratio that is no further from 1 than these says nothing.\n\n'
    : ''
  return `### Divided by base\n\n${control}${table([['load', 'c', 'op/s', 'p99', 'CPU/op'], ...rows])}\n`
}

/** How much CPU other processes used. */
export function othersText(measurements: readonly Measurement[]): string {
  if (measurements.length === 0) return ''
  const shares = measurements.map(({ result }) => result.othersShare * 100)
  const [middle, highest] = [median(shares), Math.max(...shares)].map(share => share.toFixed(0))
  const warning =
    median(shares) > OTHERS_PERCENT_MAX
      ? ' **The figures are not reliable: too many other processes ran.**'
      : ''
  return `CPU used by other processes: median ${middle} % of the host, at most ${highest} %.${warning}`
}

/** One line per finished measurement. */
export function progressText({ repetition, result, ...point }: Measurement): string {
  const rate = thousands(result.operations / result.seconds)
  const errors = result.errors === 0 ? '' : `, ${result.errors} errors: ${result.firstError}`
  return `#${repetition + 1} ${pointName(point)}: ${rate}/s, p99 ${rounded(result.p99Ms, 2)} ms${errors}`
}

function row(result: Summary): string[] {
  const [lowest, highest] = result.perSecondRange
  return [
    shownName(result.target),
    String(result.concurrency),
    thousands(result.perSecond),
    `${thousands(lowest)} – ${thousands(highest)}`,
    result.p50Ms.toFixed(2),
    result.p99Ms.toFixed(2),
    result.serverCpuUs.toFixed(0),
  ]
}

function errorsOf({ errors, firstError }: Summary): string {
  return errors === 0 ? '0' : `${errors} (${firstError})`
}
