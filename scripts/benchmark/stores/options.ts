/** The options of the comparison with etcd. */

import { resolve } from 'node:path'
import { UsageError } from '../../lib/command-line.ts'
import { hasWrk } from '../load/wrk.ts'
import {
  commonOptions,
  FLAG,
  listOf,
  oneOf,
  option,
  optional,
  positive,
  readOptions,
  type Values,
  whole,
} from '../options.ts'
import { TARGETS, type Target } from '../servers/cluster.ts'
import { LOAD_NAMES } from './loads.ts'
import { SELECTIONS } from './selections.ts'

/** In the order in which they run. */
export const SCENARIO_NAMES = [
  'disk',
  'failover',
  'rolling-restart',
  'half-load',
  'watchers',
  'five-nodes',
  'learners',
  'million',
] as const
export type ScenarioName = (typeof SCENARIO_NAMES)[number]

const OPTIONS = {
  ...commonOptions(19_000),
  headline: FLAG,
  quick: FLAG,
  nginx: FLAG,
  wrk: FLAG,
  json: FLAG,
  writeDocs: FLAG,
  output: optional(String),
  targets: optional(listOf(oneOf(TARGETS))),
  loads: option(listOf(oneOf(LOAD_NAMES), { mayBeEmpty: true }), LOAD_NAMES),
  scenarios: optional(listOf(oneOf(SCENARIO_NAMES), { mayBeEmpty: true })),
  concurrency: option(listOf(whole(1, 4096)), [1, 16, 64, 256]),
  seconds: optional(positive),
  repetitions: optional(whole(1, 1000)),
  failovers: optional(whole(1, 1000)),
  million: option(whole(1, 10_000_000), 1_000_000),
  idle: option(positive, 60),
  rate: optional(positive),
  nodes: option(whole(1, 9), 3),
  learners: option(whole(0, 30), 0),
  valueBytes: option(whole(1, 500_000), 100),
  keys: option(whole(1, 1_000_000), 10_000),
  stored: optional(whole(0, 9_000_000)),
  etcd: optional(String),
  agent: optional(path => resolve(path)),
  compare: optional(path => resolve(path)),
  control: FLAG,
  nodeArgs: option((text): readonly string[] => text.split(' ').filter(Boolean), []),
}

const USUAL = { stored: 0, seconds: 2, repetitions: 3, failovers: 10 }
const USUAL_OF = {
  headline: { stored: 1_000_000, seconds: 10 },
  nginx: { repetitions: 5 },
  quick: { seconds: 1.25, failovers: 5 },
}

export type Options = Readonly<ReturnType<typeof parseOptions>>

/** @throws UsageError */
export function parseOptions(args: readonly string[]) {
  const given = readOptions(OPTIONS, args)
  if (given.control && given.compare === null) throw new UsageError('--control needs --compare')
  if (given.wrk && !hasWrk()) throw new UsageError('--wrk: wrk is not installed')
  const selection = (['headline', 'nginx', 'quick'] as const).find(name => given[name]) ?? null
  const scenarios: readonly ScenarioName[] =
    selection === null ? SCENARIO_NAMES : ['disk', 'failover']
  const usual = { ...USUAL, ...(selection && USUAL_OF[selection]) }
  return {
    ...given,
    selection,
    targets: targetsOf(given, selection),
    scenarios: given.scenarios ?? scenarios,
    stored: given.stored ?? usual.stored,
    seconds: given.seconds ?? usual.seconds,
    repetitions: given.repetitions ?? usual.repetitions,
    failovers: given.failovers ?? usual.failovers,
    keep: given.keep || given.nodeArgs.length > 0,
  }
}

function targetsOf(
  given: Values<typeof OPTIONS>,
  selection: keyof typeof SELECTIONS | null,
): readonly Target[] {
  const usual =
    selection === null
      ? TARGETS.filter(target => !/^(?:compared|control)/.test(target))
      : SELECTIONS[selection].flatMap(({ targets }) => targets)
  const targets = new Set<Target>(given.targets ?? usual)
  if (given.compare === null) return [...targets]
  for (const peer of given.control ? (['compared', 'control'] as const) : (['compared'] as const)) {
    targets.add(peer)
    if (targets.has('gateway')) targets.add(`${peer}-gateway`)
  }
  return [...targets]
}
