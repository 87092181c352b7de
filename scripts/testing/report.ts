/** Prints the result of each stage, and the sums at the end. */

import { oneLine, printable } from '../lib/one-line.ts'
import type { StageEnd } from './stage.ts'
import { readTap, type TapNote, type TapTest } from './tap-reader.ts'

/** `whole`: the stage counts as a single test. `tap`: a line for each of its tests. `brief`: one line if all pass */
export type Output = 'tap' | 'brief' | 'whole'

const DIAGNOSTIC_LINES_MAX = 40
/** Longest name of a test, with its enclosing tests. */
const NAME_CHARACTERS_MAX = 500

export class Report {
  #passed = 0
  #stages = 0
  #cpuSeconds = 0
  #filesLeftOut = 0
  #testsLeftOut = 0
  readonly #failures: string[] = []
  readonly #skips: string[] = []

  get isGreen(): boolean {
    return this.#failures.length === 0 && this.#passed > 0
  }

  skip(name: string, reason: string): void {
    this.#skips.push(oneLine(`${name}: ${reason}`, 2 * NAME_CHARACTERS_MAX))
  }

  /** Counts a test file that only `--long` runs. */
  leaveOut(tests: number): void {
    this.#filesLeftOut++
    this.#testsLeftOut += tests
  }

  /** Counts a stage that has ended. @returns the text to print, in one piece so that parallel stages do not mix */
  add(name: string, output: Output, end: StageEnd): string {
    const failedBefore = this.#failures.length
    const lines = output === 'whole' ? this.#addWhole(name, end) : this.#addTap(name, end)
    const ok = this.#failures.length === failedBefore
    this.#stages++
    this.#cpuSeconds += end.cpuSeconds
    const times = `${end.seconds.toFixed(1)} s, CPU ${end.cpuSeconds.toFixed(1)} s`
    const left =
      end.leftovers > 0 ? [`  killed ${end.leftovers} processes that were left running`] : []
    const details = ok && output === 'brief' ? [] : lines
    return [`${ok ? 'ok' : 'FAILED'} ${name} (${times})`, ...details, ...left].join('\n')
  }

  /** Its last line is what CI reads. */
  summary(seconds: number): string {
    const failed = this.#failures.length
    const skipped = this.#skips.length
    const leftOut = `${this.#testsLeftOut} tests left to --long, including ${this.#filesLeftOut} whole files`
    const list = (title: string, items: readonly string[]) =>
      items.length === 0 ? [] : ['', `${title}:`, ...items.map(item => `  ${item}`)]
    return [
      ...list('skipped', this.#skips),
      ...list('failed', this.#failures),
      '',
      `${this.#stages} stages in ${seconds.toFixed(0)} s, CPU ${this.#cpuSeconds.toFixed(0)} s`,
      ...(this.#testsLeftOut === 0 ? [] : [leftOut]),
      ...(this.#passed + failed === 0 ? ['no test ran'] : []),
      `${this.#passed} passed, ${failed} failed${skipped === 0 ? '' : `, ${skipped} skipped`}`,
    ].join('\n')
  }

  #addWhole(name: string, { problem, stdout, stderr }: StageEnd): string[] {
    if (problem === null) {
      this.#passed++
      return indented(stdout, '  ').slice(-DIAGNOSTIC_LINES_MAX)
    }
    this.#failures.push(`${name}: ${problem}`)
    return indented(`${stdout}${stderr}${problem}`, '  ')
  }

  #addTap(name: string, { problem, stdout, stderr }: StageEnd): string[] {
    const { passed, leftToLong, failures, skips, tests, comments } = readTap(stdout)
    this.#testsLeftOut += leftToLong
    this.#passed += passed
    this.#failures.push(...failures.map(failure => `${name}: ${nameOf(failure)}`))
    for (const skip of skips) this.skip(`${name}: ${nameOf(skip)}`, skip.text)
    const lines = [
      ...tests.map(testLine),
      ...comments.map(comment => `  ${printable(comment)}`),
      ...failures.flatMap(failure => [
        `  not ok: ${nameOf(failure)}`,
        ...indented(failure.text, '    ').slice(0, DIAGNOSTIC_LINES_MAX),
      ]),
    ]
    // A file that fails without a failed test has crashed. A file without any test is an error too.
    const crash = problem ?? (passed + skips.length === 0 ? 'no test ran' : null)
    if (crash === null || failures.length > 0) return lines
    this.#failures.push(`${name}: ${crash}`)
    return [...lines, ...indented(`${crash}\n${stderr}`, '  ')]
  }
}

function testLine({ name, ok, ms, passed, failed }: TapTest): string {
  const counts = ok ? `${passed}` : `${passed} passed, ${failed} failed`
  const time = ms === null ? '' : `, ${(ms / 1000).toFixed(1)} s`
  return `  ${ok ? 'ok' : 'FAILED'} ${printable(name)} (${counts}${time})`
}

function indented(text: string, indent: string): string[] {
  const lines = text.split('\n').filter(line => line.trim() !== '')
  return lines.map(line => indent + printable(line))
}

function nameOf({ path }: TapNote): string {
  return oneLine(path.join(' > '), NAME_CHARACTERS_MAX)
}
