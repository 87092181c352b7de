/** The stages of a test run, and their order. */

import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { messageOf } from '../../agent/src/lib/error-message.ts'
import { ROOT } from '../lib/layout.ts'
import { nginxOf, oldestNginx } from '../lib/matrix.ts'
import { importGraph } from './bundles.ts'
import type { Output } from './report.ts'
import { changedFiles, isProcessTest, testFiles, testsOfChange, testsOfPart } from './selection.ts'
import {
  ALSO_NEWEST_LONG,
  ALSO_OLDEST,
  ALSO_OLDEST_LONG,
  CALM,
  isIn,
  LONG_ONLY,
  NEEDS_NETWORK,
  RELEASED_DATA,
} from './tiers.ts'

export interface Wishes {
  readonly long: boolean
  readonly changed: boolean
  readonly matrix: boolean
  /** part of the name of a stage */
  readonly only: string | null
  /** names of features or other folders of tests; empty: all */
  readonly parts: readonly string[]
}

export interface Stage {
  readonly name: string
  /** the test files that it runs, in one process */
  readonly files: readonly string[]
  /** a program with its arguments, if it has no test files */
  readonly command: readonly string[]
  readonly output: Output
  readonly timeoutMs: number
  /** added to the environment of the tests */
  readonly env: Readonly<Record<string, string>>
  readonly isCalm: boolean
  readonly needsNetwork: boolean
  /** stages with the same lock run one after the other */
  readonly lock: string
  /** why it cannot run, or null */
  readonly skip: string | null
}

const MINUTE_MS = 60_000
/** Seconds that stages of the default tier have taken. Only their order depends on it. */
const SECONDS_FILE = join(import.meta.dirname, 'seconds.json')
const RECORDED = JSON.parse(readFileSync(SECONDS_FILE, 'utf8')) as Readonly<Record<string, number>>
const QUICK_SECONDS_MAX = 5

type Limits = Pick<Stage, 'timeoutMs' | 'env'>

const UNIT_LIMITS = limitsOf(10)
export const PROCESS_LIMITS: Limits = limitsOf(20)

/** tap's limit is a minute shorter than the stage's, so that tap can name the test that hangs. */
function limitsOf(minutes: number): Limits {
  return { timeoutMs: minutes * MINUTE_MS, env: { TAP_TIMEOUT: `${(minutes - 1) * 60}` } }
}

/** Whether the long tier is left out. Tests that were asked for by name run completely. */
export function isShort({ long, changed, matrix, only, parts }: Wishes): boolean {
  return !long && (changed || (!matrix && only === null && parts.length === 0))
}

/**
 * Fetches the nginx programs that the stages need.
 * @throws Error if `--matrix` cannot have one of them
 */
export async function planOf(wishes: Wishes): Promise<Stage[]> {
  const { changed, matrix, only, parts } = wishes
  if (changed) return changePlan(wishes)
  const all = testFiles()
  const graph = parts.length === 0 ? new Map() : await importGraph(all)
  const isNamed = (name: string) => only === null || name.includes(only)
  const isWanted = (file: string) => !isShort(wishes) || !isIn(LONG_ONLY, file)
  const chosen =
    parts.length === 0 ? all.filter(isWanted) : parts.flatMap(name => testsOfPart(name, all, graph))
  const files = [...new Set(chosen)].filter(isNamed)
  const isForOldest = (file: string) =>
    isIn(ALSO_OLDEST, file) || (!isShort(wishes) && isIn(ALSO_OLDEST_LONG, file))
  const isForNewest = (file: string) => !isShort(wishes) && isIn(ALSO_NEWEST_LONG, file)
  const programs = parts.length === 0 ? [checkStage(), ...releasedStages(!isShort(wishes))] : []
  const stages = matrix
    ? matrixStages(files.filter(file => file.startsWith('njs/') && isProcessTest(file)))
    : [
        ...programs.filter(({ name }) => isNamed(name)),
        ...files.map(fileStage),
        ...stagesOn('the oldest nginx', oldestNginx, files.filter(isForOldest)),
        ...stagesOn('sid', () => nginxOf('sid'), files.filter(isForNewest)),
      ]
  return inOrder(stages)
}

/** The test files that a run leaves to `--long`. */
export function filesLeftOut(wishes: Wishes): string[] {
  const isDefaultTier = isShort(wishes) && !wishes.changed
  return isDefaultTier ? testFiles().filter(file => isIn(LONG_ONLY, file)) : []
}

/** The check, then the quick stages. The slow ones start with the slowest, so that none is left to run alone. */
export function inOrder(stages: readonly Stage[]): Stage[] {
  return [...stages].sort((a, b) => rankOf(a) - rankOf(b))
}

function rankOf(stage: Stage): number {
  if (stage.name === 'check') return 0
  return secondsOf(stage) <= QUICK_SECONDS_MAX ? 1 : 1 + 1 / secondsOf(stage)
}

/** The check, then the tests that are nearest to the change, the quick ones first. */
async function changePlan({ long, only }: Wishes): Promise<Stage[]> {
  const all = testFiles()
  const changed = changedFiles()
  // Without a graph, a source cannot be compiled. The check then says why.
  const graph = await importGraph(all).catch(() => new Map())
  const near = [...testsOfChange(changed, all, graph)]
  const ranked = near.map(([file, distance]) => {
    const skip =
      !long && isIn(LONG_ONLY, file) ? 'too slow for two minutes; it runs with --long' : null
    const stage = { ...fileStage(file), isCalm: false, skip }
    return { stage, rank: distance + secondsOf(stage) / (2 * QUICK_SECONDS_MAX + secondsOf(stage)) }
  })
  const stages = [checkStage(), ...ranked.sort((a, b) => a.rank - b.rank).map(({ stage }) => stage)]
  return stages.filter(({ name }) => name.includes(only ?? ''))
}

/** What the stage has taken on two cores, or a guess. */
export function secondsOf({ name, output, files }: Stage): number {
  if (files.length > 1) return files.reduce((sum, file) => sum + (RECORDED[file] ?? 1), 0)
  return RECORDED[name] ?? (output === 'brief' ? 1 : 30)
}

/** Stores the seconds of the stages that are not quick. Those of other existing stages stay. */
export function recordSeconds(measured: ReadonlyMap<string, number>): void {
  const isCurrent = (name: string) =>
    !name.includes('/') || existsSync(join(ROOT, name.replace(/ .*/, '')))
  const entries = [...new Map([...Object.entries(RECORDED), ...measured])]
    .filter(
      ([name, seconds]) =>
        isCurrent(name) && (seconds > QUICK_SECONDS_MAX || !name.includes('.test.ts')),
    )
    .map(([name, seconds]) => [name, Math.ceil(seconds)])
  writeFileSync(SECONDS_FILE, `${JSON.stringify(Object.fromEntries(entries.sort()), null, 2)}\n`)
}

function fileStage(file: string): Stage {
  return {
    ...(isProcessTest(file) ? PROCESS_LIMITS : UNIT_LIMITS),
    name: file,
    files: [file],
    command: [],
    output: isProcessTest(file) ? 'tap' : 'brief',
    isCalm: isIn(CALM, file),
    needsNetwork: isIn(NEEDS_NETWORK, file),
    // Two runs of a file would share the folders of `t.testdir`.
    lock: file,
    skip: null,
  }
}

/** The gateway's tests on every supported nginx. A matrix that lacks one must not pass. */
function matrixStages(files: readonly string[]): Stage[] {
  const stages = [
    ...stagesOn('bookworm', oldestNginx, files),
    ...stagesOn('trixie', () => nginxOf('trixie'), files),
    ...stagesOn('sid', () => nginxOf('sid'), files),
    ...stagesOn('sid with QuickJS', () => nginxOf('sid'), files, { GATEWAY_TEST_ENGINE: 'qjs' }),
  ]
  const reason = stages.find(({ skip }) => skip !== null)?.skip
  if (reason) throw new Error(reason)
  return stages
}

/** Test files with another nginx. They are skipped if `fetch` throws. */
function stagesOn(
  where: string,
  fetch: () => string,
  files: readonly string[],
  env: Stage['env'] = {},
): Stage[] {
  if (files.length === 0) return []
  const stages = files.map(file => ({ ...fileStage(file), name: `${file} on ${where}` }))
  try {
    const nginx = { NGINX_PROGRAM: fetch(), ...(fetch === oldestNginx && { TEST_OLDEST: '1' }) }
    return stages.map(stage => ({ ...stage, env: { ...stage.env, ...env, ...nginx } }))
  } catch (error) {
    return stages.map(stage => ({ ...stage, skip: messageOf(error) }))
  }
}

const PROGRAM = {
  files: [],
  output: 'whole',
  timeoutMs: 20 * MINUTE_MS,
  env: {},
  isCalm: false,
  needsNetwork: false,
  skip: null,
} as const

function checkStage(): Stage {
  return { ...PROGRAM, name: 'check', command: ['npm', 'run', '--silent', 'check'], lock: 'check' }
}

/** Names the file of the wrong results that this version has corrected, if there is one. */
function correctionsOf(version: string): Stage['env'] {
  const file = join(ROOT, `agent/test/released/corrected-${version}.txt`)
  return existsSync(file) ? { CORRECTED: file } : {}
}

/** This version reads back what each released version has stored. */
function releasedStages(isComplete: boolean): Stage[] {
  return RELEASED_DATA.map(({ version, program, archives }) => ({
    ...PROGRAM,
    name: `released data of ${version}`,
    command: [join(ROOT, program), ROOT, ...(isComplete ? [] : archives)],
    env: correctionsOf(version),
    // The data of 1.3.0 has a webhook, which counts a problem as ended after 2 s without a report.
    // On a busy host, reports can be that late.
    isCalm: version === '1.3.0',
    lock: 'ports 21100 to 21386',
    skip: existsSync(join(ROOT, program)) ? null : `${program} is missing`,
  }))
}
