/** The rows of the parts about state machines with a database. Each is printed when it is measured, and outlives a later failure. */

import { inRounds, median, medianOf, range, table, thousands } from '../../figures.ts'
import { type JobResult, rateOf, serverCpuOf } from '../../load/job.ts'
import { failureOf, ratioText, verdict } from '../../sites/report.ts'
import type { Part } from '../part.ts'

export interface Options {
  readonly seconds: number
  readonly repetitions: number
  readonly concurrency: number
  readonly times: number
  readonly databaseMb: number
  readonly watchers: number
  readonly visitorSeconds: number
  /** The root of another built checkout. */
  readonly compare: string | null
}

/** A load that runs for so many seconds. */
export type Load = (seconds: number) => Promise<JobResult>

interface Must {
  readonly text: string
  readonly holds: boolean
}

/** `TIMES` the measured time. Each new load makes V8 drop code that it has optimised for the others, so one round is not enough. */
const WARM_UP = { ROUNDS: 2, TIMES: 3 }

/** The least share of the compared build's rate. The rest is the error of a run. */
const COMPARED_MIN = 0.95

export function atMost(limit: number, value: number): Must {
  return { text: `≤ ${limit}`, holds: value <= limit }
}

/** Measures the loads in turns. */
export async function inTurns<Loads extends Record<string, Load>>(
  { seconds, repetitions }: Options,
  loads: Loads,
): Promise<{ [Name in keyof Loads]: JobResult[] }> {
  const all = Object.values<Load>(loads)
  await inRounds(all, WARM_UP.ROUNDS, load => load(WARM_UP.TIMES * seconds))
  const samples = await inRounds(all, repetitions, load => load(seconds))
  const entries = Object.keys(loads).map((name, at) => [name, samples[at]])
  return Object.fromEntries(entries)
}

type Some<Name extends string, Each> = Partial<Record<Name, Each>>

/** Measures a set of loads, and two sets that it is compared with. Loads of the same name follow each other. */
export async function setsInTurns<Name extends string>(
  options: Options,
  sets: readonly [Record<Name, Load>, Some<NoInfer<Name>, Load>, Some<NoInfer<Name>, Load>],
): Promise<[Record<Name, JobResult[]>, Some<Name, JobResult[]>, Some<Name, JobResult[]>]> {
  const names = Object.keys(sets[0]) as Name[]
  const loads: Record<string, Load> = {}
  for (const name of names) {
    for (const [at, { [name]: load }] of sets.entries()) if (load) loads[`${at} ${name}`] = load
  }
  const results = await inTurns(options, loads)
  const resultsOf = (at: number) =>
    Object.fromEntries(names.map(name => [name, results[`${at} ${name}`]])) as Record<
      Name,
      JobResult[]
    >
  return [resultsOf(0), resultsOf(1), resultsOf(2)]
}

/** The repetitions of a load, and of the load that it is compared with. */
type Pair = readonly [own: JobResult[], other: JobResult[]]

function mediansOf(pair: Pair, figureOf: (result: JobResult) => number): string[] {
  return pair.map(results => thousands(medianOf(results, figureOf)))
}

export class Rows {
  readonly #rows: string[][] = []
  readonly #notes: string[] = []
  #holds = true
  /** A table of their own keeps them out of the manual. */
  #compared: Rows | null = null

  /** @param figures what was measured, what it is compared with, and their ratio */
  add(label: string, figures: readonly string[], must?: Must): void {
    const [own = '', other = '', ratio = ''] = figures
    const row = [label, own, other, ratio, ...(must ? [must.text, verdict(must.holds)] : ['', ''])]
    console.error(row.filter(Boolean).join(' | '))
    this.#rows.push(row)
    this.#holds &&= must?.holds ?? true
  }

  /** Like `addRatio`, with both rates. They change with the host's speed, so only one row of the manual shows each of them. */
  addRates(label: string, own: JobResult[], other: JobResult[], least?: number): void {
    this.#compare(label, [own, other], mediansOf([own, other], rateOf), least)
  }

  /** The ratio of two rates: the median of those of the repetitions. */
  addRatio(label: string, own: JobResult[], other: JobResult[], least?: number): void {
    this.#compare(label, [own, other], ['', ''], least)
  }

  /** @param compared the same load on the build of `--compare`, if there is one */
  addCompared(label: string, own: JobResult[], compared: JobResult[] | undefined): void {
    if (compared === undefined) return
    this.#compared ??= new Rows()
    this.#compared.addRates(`${label}, against --compare`, own, compared, COMPARED_MIN)
  }

  #compare(label: string, pair: Pair, rates: readonly string[], least?: number): void {
    const [own, other] = pair
    const ratios = own.map((each, round) => rateOf(each) / rateOf(other[round] as JobResult))
    const ratio = median(ratios)
    const must = least === undefined ? undefined : { text: `≥ ${least}`, holds: ratio >= least }
    this.add(label, [...rates, ratioText(ratio)], must)
    const spread = range(ratios).map(ratioText).join(' to ')
    const cpu = mediansOf(pair, serverCpuOf).join(' against ')
    this.note(`${label}: the repetitions had ${spread}; CPU µs a request: ${cpu}.`)
  }

  /** @returns null if it has failed, which the report says */
  async attempt<Result>(what: string, measure: () => Promise<Result>): Promise<Result | null> {
    try {
      return await measure()
    } catch (error) {
      this.note(failureOf(what, error).text)
      this.#holds = false
      return null
    }
  }

  report(): Omit<Part, 'method'> {
    const rows = table([['what', 'measured', 'against', 'ratio', 'must', ''], ...this.#rows])
    const { text = '', holds = true } = this.#compared?.report() ?? {}
    const parts = [rows, this.#notes.join('\n'), text]
    return { text: parts.filter(Boolean).join('\n\n'), holds: this.#holds && holds }
  }

  note(text: string): void {
    console.error(`  ${text}`)
    this.#notes.push(`- ${text}`)
  }
}

export function loadText(
  { concurrency, repetitions, seconds }: Options,
  target = "the leader's nginx",
): string {
  return `3 nodes; ${concurrency} clients of ${target}; ${repetitions} repetitions of ${seconds} s`
}
