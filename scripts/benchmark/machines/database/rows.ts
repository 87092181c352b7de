/** The rows of the parts about modules with a database. Each is printed when it is measured, and outlives a later failure. */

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
}

/** A load that runs for so many seconds. */
export type Load = (seconds: number) => Promise<JobResult>

interface Must {
  readonly text: string
  readonly holds: boolean
}

/** `TIMES` the measured time. Each new load makes V8 drop code that it has optimised for the others, so one round is not enough. */
const WARM_UP = { ROUNDS: 2, TIMES: 3 }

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

/** The repetitions of a load, and of the load that it is compared with. */
type Pair = readonly [own: JobResult[], other: JobResult[]]

function mediansOf(pair: Pair, figureOf: (result: JobResult) => number): string[] {
  return pair.map(results => thousands(medianOf(results, figureOf)))
}

export class Rows {
  readonly #rows: string[][] = []
  readonly #notes: string[] = []
  #holds = true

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
    return { text: `${rows}\n\n${this.#notes.join('\n')}`.trimEnd(), holds: this.#holds }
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
