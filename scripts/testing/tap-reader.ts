/** Counts the assertions in the output of a test file, and collects its failures and skips. */

import { Parser, type Result } from 'tap-parser'
import { LEFT_TO_LONG } from './tiers.ts'

export interface TapNote {
  /** names of the enclosing tests and of this one, outermost first */
  readonly path: readonly string[]
  /** the diagnostics of a failure, or the reason for a skip */
  readonly text: string
}

/** A finished top-level test. */
export interface TapTest {
  readonly name: string
  readonly ok: boolean
  readonly ms: number | null
  /** number of assertions in the test */
  readonly passed: number
  readonly failed: number
}

export interface TapReport {
  passed: number
  /** number of tests that only `--long` runs */
  leftToLong: number
  readonly failures: TapNote[]
  /** SKIP and TODO: neither passed nor failed */
  readonly skips: TapNote[]
  readonly tests: TapTest[]
  /** comments of the top two levels, in which tests report measurements */
  readonly comments: string[]
}

const TAP_OWN_COMMENT = /^# (?:Subtest\b|time=|\{|[Ff]ailed |No coverage|skip:|todo:|test count)/

/**
 * Counts leaves: test points without test points below them. A test that failed although everything in it passed (a
 * timeout, a wrong plan, a crash) counts as one failure.
 */
export function readTap(output: string): TapReport {
  const report: TapReport = {
    passed: 0,
    leftToLong: 0,
    failures: [],
    skips: [],
    tests: [],
    comments: [],
  }
  const parser = new Parser()
  follow(parser, [], report)
  parser.on('bailout', reason => report.failures.push({ path: [`Bail out! ${reason}`], text: '' }))
  parser.on('plan', ({ end, comment }) => {
    if (end === 0 && /^skip\b/i.test(comment))
      report.skips.push({ path: ['all tests'], text: comment.replace(/^skip\W*/i, '') })
    else if (end === 0 && comment) report.comments.push(`# ${comment}`)
  })
  parser.end(output)
  return report
}

function follow(parser: Parser, path: readonly string[], report: TapReport): void {
  const counts = () => ({
    passed: report.passed,
    failed: report.failures.length,
    all: report.passed + report.failures.length + report.skips.length,
  })
  let before = counts()
  parser.on('child', child => follow(child, [...path, child.name], report))
  parser.on('comment', comment => {
    if (comment.trim() === `# ${LEFT_TO_LONG}`) report.leftToLong++
    else if (path.length <= 1 && !TAP_OWN_COMMENT.test(comment))
      report.comments.push(comment.trim())
  })
  parser.on('assert', ({ name, ok, skip, todo, diag, time }: Result) => {
    const below = counts()
    const reason = skip || todo
    const note = (text: string) => ({ path: [...path, name], text })
    if (reason) report.skips.push(note(reasonOf(reason)))
    else if (ok && below.all === before.all) report.passed++
    else if (!ok && below.failed === before.failed) report.failures.push(note(textOf(Object(diag))))
    const after = counts()
    const passed = after.passed - before.passed
    const failed = after.failed - before.failed
    if (path.length === 0 && !reason) report.tests.push({ name, ok, ms: time, passed, failed })
    before = after
  })
}

function reasonOf(directive: string | true): string {
  return directive === true ? 'no reason given' : directive
}

/** The place and the difference come first, because only the first lines are shown. */
function textOf({ at, diff, stack, source, ...rest }: Record<string, unknown>): string {
  const { fileName, lineNumber, columnNumber } = Object(at) as Record<string, unknown>
  const place = fileName === undefined ? '' : `at ${fileName}:${lineNumber}:${columnNumber}`
  const others = Object.entries(rest).map(
    ([name, value]) => `${name}: ${typeof value === 'string' ? value : JSON.stringify(value)}`,
  )
  const frames = `${stack ?? ''}`.replace(/^.*\/tap\.mjs:.*\n?/gm, '')
  const parts = [place, diff, ...others, frames, source]
  return parts.flatMap(part => (part ? `${part}`.trimEnd() : [])).join('\n')
}
