/** The results of a run, and their medians over the repetitions. */

import { grouped } from '../../lib/grouped.ts'
import { median, range } from '../figures.ts'
import type { Setup } from '../host.ts'
import type { JobResult } from '../load/job.ts'
import { rateOf, serverCpuOf } from '../load/job.ts'
import { TARGETS } from '../servers/cluster.ts'
import { LOAD_NAMES } from './loads.ts'
import type { Options } from './options.ts'
import type { Point } from './plan.ts'

export interface Measurement extends Point {
  readonly repetition: number
  readonly result: JobResult
}

/** `times` is a number of occurrences. */
export type Unit = 'ms' | 'µs' | 'MiB' | '/s'

/** Name of raft-nginx in scenario results. Other targets of raft-nginx start with it. */
export const OURS = 'raft-nginx'

/** One figure of a scenario, such as the duration of a failover. */
export interface Sample {
  /** for example `failover` */
  readonly scenario: string
  /** store that was measured, such as `raft-nginx` or `etcd` */
  readonly target: string
  readonly repetition: number
  readonly unit: Unit
  readonly value: number
}

/** Medians over the repetitions. */
export interface Summary extends Point {
  readonly perSecond: number
  /** lowest and highest repetition */
  readonly perSecondRange: readonly [number, number]
  readonly p50Ms: number
  readonly p99Ms: number
  /** CPU time of all server processes per operation, microseconds */
  readonly serverCpuUs: number
  /** CPU time of the load generator per operation, microseconds */
  readonly clientCpuUs: number
  readonly errors: number
  readonly firstError: string | null
}

export interface ScenarioSummary {
  readonly scenario: string
  readonly target: string
  readonly unit: Sample['unit']
  readonly median: number
  readonly range: readonly [number, number]
  readonly times: number
}

export function summarize(measurements: readonly Measurement[]): Summary[] {
  return [...grouped(measurements, pointName).values()].map(summarizePoint).sort(inTableOrder)
}

export function summarizeScenarios(samples: readonly Sample[]): ScenarioSummary[] {
  const groups = grouped(samples, ({ scenario, target }) => `${scenario}/${target}`)
  return [...groups.values()].flatMap(group => {
    const [first] = group
    if (first === undefined) return []
    const { scenario, target, unit } = first
    const values = group.map(({ value }) => value)
    const spread = { median: median(values), range: range(values), times: values.length }
    return [{ scenario, target, unit, ...spread }]
  })
}

/** For example `writes/c64/agent`. */
export function pointName({ load, concurrency, target }: Point): string {
  return `${load}/c${concurrency}/${target}`
}

function inTableOrder(one: Point, other: Point): number {
  return (
    LOAD_NAMES.indexOf(one.load) - LOAD_NAMES.indexOf(other.load) ||
    one.concurrency - other.concurrency ||
    TARGETS.indexOf(one.target) - TARGETS.indexOf(other.target)
  )
}

function summarizePoint(measurements: readonly Measurement[]): Summary {
  const [first] = measurements
  if (first === undefined) throw new RangeError('cannot summarize zero measurements')
  const { load, concurrency, target } = first
  const results = measurements.map(({ result }) => result)
  const rates = results.map(rateOf)
  return {
    load,
    concurrency,
    target,
    perSecond: median(rates),
    perSecondRange: range(rates),
    p50Ms: median(results.map(({ p50Ms }) => p50Ms)),
    p99Ms: median(results.map(({ p99Ms }) => p99Ms)),
    serverCpuUs: median(results.map(serverCpuOf)),
    clientCpuUs: median(results.map(each => each.clientCpuUs / each.operations)),
    errors: results.reduce((sum, { errors }) => sum + errors, 0),
    firstError: results.find(({ firstError }) => firstError !== null)?.firstError ?? null,
  }
}

/** Something that was asked for but not measured. */
export interface Skipped {
  readonly what: string
  readonly reason: string
}

/** The results of one benchmark run. */
export interface Run extends Setup {
  readonly startedAt: string
  /** command line that repeats the run */
  readonly command: string
  readonly options: Options
  readonly skipped: readonly Skipped[]
  /** scenarios that failed, with the reason */
  readonly failed: readonly Skipped[]
  readonly measurements: readonly Measurement[]
  readonly samples: readonly Sample[]
}
