// tier: rest

/** The leader's verdicts on simulated traffic. */
import t from 'tap'
import { Noise, type Visit } from '../../../../scripts/rollouts/noise.ts'
import { type Signal, STAGE_SECONDS } from '../../../src/sites/model/stages/api-types.ts'
import type { Condition } from '../../../src/sites/model/stages/trials.ts'
import {
  ALL_TRAFFIC,
  type Expectations,
  TrafficComparison,
  type TrafficReading,
} from '../../../src/sites/stages/comparison.ts'
import { PathComparison } from '../../../src/sites/stages/path-comparison.ts'
import { StageJudge } from '../../../src/sites/stages/stage-watch.ts'
import {
  audiencesOf,
  chooseFirstStageGateways,
  rankGateways,
  stageSizes,
} from '../../../src/sites/stages/stages.ts'
import { latencyBucketIndex } from '../../../src/sites/traffic/collect/latency.ts'
import { COUNTER_INDEX, totalOf } from '../../../src/sites/traffic/sums.ts'
import { sized } from '../../tier.ts'

t.setTimeout(300_000)

interface Case {
  readonly seed?: number
  readonly rate?: number
  readonly gateways?: number
  readonly expect?: readonly Signal[]
  /** What the change makes of a visit; null: it does not arrive. @param lot runs from 0 to 99 */
  change?(visit: Visit, lot: number, second: number): Visit | null
}

const RUNNING = { kind: 'running', ageMs: 0 } as const
const TERMS = {
  seconds: STAGE_SECONDS,
  hasProbes: false,
  needs: [[ALL_TRAFFIC]],
  passesWithoutTraffic: false,
}

const noPaths = () => new PathComparison({ changed: [], unchanged: [] }, () => [])

function readingOf(visits: readonly Visit[]): TrafficReading {
  const sums: number[] = []
  const count = (at: number): void => {
    while (sums.length <= at) sums.push(0)
    sums[at] = (sums[at] ?? 0) + 1
  }
  for (const { status, ms } of visits) {
    for (const at of [
      COUNTER_INDEX.requests,
      Math.floor(status / 100),
      COUNTER_INDEX.latency + latencyBucketIndex(ms),
    ])
      count(at)
    if (status >= 500) count(COUNTER_INDEX.errors)
    if (status === 403) count(COUNTER_INDEX.refused)
  }
  return { [ALL_TRAFFIC]: sums }
}

/** One stage, after two minutes without the change. */
async function stage({
  seed = 1,
  rate = 20,
  gateways = 5,
  expect = [],
  change = own => own,
}: Case) {
  const noise = new Noise(seed, gateways, rate)
  const nodes = Array.from({ length: gateways }, (_, at) => `${at}`)
  const first = `${seed % gateways}`
  const before = Array.from({ length: 120 }, () => noise.next().map(readingOf))
  const stepsOf = (node: string): TrafficReading[] =>
    Array.from({ length: 12 }, (_, step) => {
      const seconds = before.slice(110 - 10 * step, 120 - 10 * step)
      return { [ALL_TRAFFIC]: totalOf(seconds.map(all => all[Number(node)]?.[ALL_TRAFFIC] ?? [])) }
    })
  const comparison = new TrafficComparison(new Map(nodes.map(node => [node, stepsOf(node)])), {
    expect,
  })
  const watch = new StageJudge(TERMS, comparison, noPaths(), 0)
  const look = { conditions: new Map([[first, RUNNING]]), probe: async () => null }
  for (let second = 0, turn = 0; ; second++) {
    const visits = noise.next()
    const own = visits[Number(first)]?.flatMap(
      one => change(one, (turn++ * 37) % 100, second) ?? [],
    )
    const others = nodes.filter(node => node !== first)
    comparison.add({
      seconds: 1,
      changed: new Map([[first, readingOf(own ?? [])]]),
      unchanged: new Map(others.map(node => [node, readingOf(visits[Number(node)] ?? [])])),
    })
    const verdict = await watch.judge(look, 1000 * second)
    if (verdict.kind !== 'watch') return { ...verdict, second }
  }
}

const giving =
  (status: number, percent = 100, after = 0): NonNullable<Case['change']> =>
  (visit, lot, second) =>
    lot < percent && second >= after ? { ...visit, status } : visit

t.test('harmless changes under noisy traffic are not withdrawn', async t => {
  const others: string[] = []
  for (let seed = 1; seed <= sized(20, 150); seed++) {
    const { kind, why } = await stage({ seed, rate: [2, 5, 15][seed % 3] ?? 0 })
    if (kind !== 'pass') others.push(`seed ${seed}: ${kind}: ${why}`)
  }
  t.strictSame(others, [])
})

t.test('harm is withdrawn', async t => {
  const cases: readonly (readonly [string, Case, RegExp, seconds: number])[] = [
    [
      'all fail',
      { change: giving(502) },
      /100 % of \d+ requests in 6 s failed.*--stage-expect errors/,
      15,
    ],
    ['a tenth fails', { change: giving(502, 10) }, /failed/, STAGE_SECONDS],
    ['failures after a minute', { change: giving(502, 100, 60) }, /failed/, 75],
    [
      'the same with one request a second',
      { rate: 1, change: giving(502, 100, 60) },
      /failed/,
      120,
    ],
    ['failures in the last seconds', { change: giving(502, 100, 89) }, /failed/, 105],
    ['redirects', { change: giving(301) }, /were redirected.*--stage-expect redirects/, 15],
    ['a ban', { change: giving(403) }, /were refused/, 15],
    ['a limit that refuses a third', { change: giving(403, 33) }, /were refused/, 60],
    ['pages are missing', { change: giving(404) }, /4xx/, 15],
    ['slow', { change: visit => ({ ...visit, ms: visit.ms + 800 }) }, /took more than/, 30],
    [
      'a tenth is very slow',
      { change: (visit, lot) => (lot < 10 ? { ...visit, ms: 9_000 } : visit) },
      /took more than/,
      STAGE_SECONDS,
    ],
    ['all are very slow', { change: visit => ({ ...visit, ms: 9_000 }) }, /in 6 s took more/, 6],
    ['requests hang', { change: () => null }, /0 requests in \d+ s, where \d+ were expected/, 45],
    ['the only gateway', { gateways: 1, change: giving(502) }, /failed, and .* before/, 15],
  ]
  for (const [name, given, why, seconds] of cases) {
    const verdict = await stage(given)
    t.match(verdict, { kind: 'withdraw', why }, name)
    t.ok(verdict.second <= seconds, `after ${verdict.second} s`)
  }
})

t.test('steady traffic that stops is noticed in seconds, and fitful traffic may pause', async t => {
  const harmAfter = (
    steps: readonly number[],
    more: Partial<Expectations> = {},
  ): string | undefined => {
    const served = (count: number) => readingOf(Array(count).fill({ status: 200, ms: 5 }))
    const baseline = new Map(['a', 'b'].map(node => [node, steps.map(served)]))
    const comparison = new TrafficComparison(baseline, { expect: [], ...more })
    const slice = { changed: new Map([['a', served(0)]]), unchanged: new Map([['b', served(10)]]) }
    for (let second = 0; second < 6; second++) comparison.add({ ...slice, seconds: 1 })
    return comparison.regression()?.text
  }
  t.equal(
    harmAfter([100, 110, 95, 100, 105, 100]),
    `${ALL_TRAFFIC}: 0 requests in 6 s, where 60 were expected`,
  )
  t.match(harmAfter([100, 110, 95, 20, 0, 0]), '0 requests in 6 s', 'it has begun lately')
  const fitful = [100, 160, 40, 100, 170, 100]
  t.equal(harmAfter(fitful), undefined)
  const endings = new Map([[ALL_TRAFFIC, 'removed' as const]])
  t.equal(
    harmAfter(fitful, { endings }),
    `${ALL_TRAFFIC}: 0 requests in 3 s, where 30 were expected`,
  )
  t.match(harmAfter([], { endings }), '0 requests in 3 s', 'without a past')
  const steady = Array(6).fill(100)
  t.equal(harmAfter(steady, { endings, hasProbes: true }), undefined, 'as in version 1.2')
  t.equal(harmAfter(steady, { endings, expect: ['rate'] }), undefined)
})

t.test('without a control group, no count of requests is taken for a loss', async t => {
  const served = (count: number) => readingOf(Array(count).fill({ status: 200, ms: 5 }))
  const found: string[] = []
  for (let count = 1; count <= 200; count++) {
    const baseline = new Map([['a', Array(6).fill(served(2 * count))]])
    const comparison = new TrafficComparison(baseline, { expect: [] })
    const interval = { seconds: 5, changed: new Map([['a', served(count)]]), unchanged: new Map() }
    for (let third = 0; third < 3; third++) comparison.add(interval)
    found.push(comparison.regression()?.text ?? '')
  }
  t.strictSame(found.filter(Boolean), [])
})

t.test('the progress names a suspicion, and why the stage has restarted', async t => {
  const comparison = new TrafficComparison(new Map(), { expect: [] })
  const watch = new StageJudge({ ...TERMS, isTakenOver: true }, comparison, noPaths(), 0)
  const noteAfter = async (condition: Condition) => {
    await watch.judge({ conditions: new Map([['a', condition]]), probe: async () => null }, 0)
    return watch.progress.note
  }
  t.match(await noteAfter(RUNNING), /^no harm so far .*restarted: a new leader/)
  t.equal(await noteAfter({ kind: 'stuck', why: 'nginx hangs' }), 'a: nginx hangs')
  t.match(await noteAfter(RUNNING), /restarted: a: nginx hangs/)
  const refusing = (count: number) =>
    readingOf(Array.from({ length: 30 }, (_, at) => ({ status: at < count ? 403 : 200, ms: 5 })))
  const changed = new Map([['a', refusing(6)]])
  const unchanged = new Map([['b', refusing(0)]])
  comparison.add({ seconds: 3, changed, unchanged })
  t.match(await noteAfter(RUNNING), /^possible harm: .*20 % of 30 requests in 3 s were refused/)
})

t.test('a change that opens a site brings back its usual redirects, which is no harm', async t => {
  const comparison = new TrafficComparison(new Map(), { expect: [] })
  const giving = (...statuses: number[]) => readingOf(statuses.map(status => ({ status, ms: 5 })))
  const changed = new Map([['a', giving(...Array(15).fill(200), ...Array(5).fill(302))]])
  const unchanged = new Map([['b', giving(...Array(20).fill(403))]])
  for (let second = 0; second < 90; second++) comparison.add({ changed, unchanged, seconds: 1 })
  t.strictSame([comparison.regression(), comparison.suspectedRegression()], [null, null])
})

t.test('what is intended passes, and silence does not', async t => {
  t.match(await stage({ change: giving(301), expect: ['redirects'] }), { kind: 'pass' })
  t.match(await stage({ change: giving(502), expect: ['redirects'] }), { kind: 'withdraw' })
  t.match(await stage({ rate: 0 }), { kind: 'hold', why: 'had 0 of the 30 requests' })
  const fading: Case = { gateways: 1, change: (visit, _, second) => (second < 30 ? visit : null) }
  t.match(await stage(fading), { kind: 'hold', why: 'has fallen silent' })
})

t.test('a stage needs an unbroken period in which its gateways run the change', async t => {
  const judgeOf = () => {
    const terms = { ...TERMS, seconds: 1, hasProbes: true }
    const watch = new StageJudge(
      terms,
      new TrafficComparison(new Map(), { expect: [] }),
      noPaths(),
      0,
    )
    return async (now: number, condition: Condition = RUNNING, failure: string | null = null) => {
      const look = { conditions: new Map([['a', condition]]), probe: async () => failure }
      return (await watch.judge(look, now)).kind
    }
  }
  let judge = judgeOf()
  t.equal(await judge(0, { kind: 'loading', why: '' }), 'watch')
  t.equal(await judge(2_000), 'watch')
  t.equal(await judge(3_000, RUNNING, 'answers 502'), 'watch')
  t.equal(await judge(3_500), 'watch')
  t.equal(await judge(4_500, { ...RUNNING, ageMs: 900 }), 'watch')
  t.equal(await judge(4_500), 'pass')
  t.equal(await judge(5_000, { kind: 'failed', why: '' }), 'withdraw')
  t.equal(await judge(5_000, { kind: 'loading', why: '' }), 'watch')
  t.equal(await judge(60_000, { kind: 'loading', why: '' }), 'withdraw')
  judge = judgeOf()
  t.equal(await judge(0, { kind: 'stuck', why: '' }), 'watch')
  t.equal(await judge(10_000, { kind: 'stuck', why: '' }), 'withdraw')
  const silent = { kind: 'loading', why: '', isSilent: true } as const
  for (const [silentAt, kind] of [
    [5_000, 'pass'],
    [11_000, 'watch'],
  ] as const) {
    judge = judgeOf()
    await judge(0)
    t.equal(await judge(silentAt, silent), 'watch')
    t.equal(await judge(12_000), kind, 'only a long silence of its agent begins the time anew')
  }
  judge = judgeOf()
  for (const kind of ['watch', 'watch', 'withdraw']) t.equal(await judge(0, RUNNING, '502'), kind)
})

t.test('the stages, and their gateways', async t => {
  t.strictSame(
    [1, 3, 5, 95].map(gateways => stageSizes(gateways, 1)),
    [
      [1, 1],
      [1, 3],
      [1, 2, 5],
      [1, 10, 95],
    ],
  )
  const candidates = Object.entries({
    silent: 0,
    huge: 9_000,
    leader: 1_500,
    fit: 2_000,
    thin: 40,
  }).map(([node, requests]) => {
    const reading = { 'site a': [requests], [ALL_TRAFFIC]: [requests] }
    return { node, reading, seconds: 90, isUnfit: node === 'leader' }
  })
  const order = rankGateways(candidates, { needs: [['site a']], seconds: 90 })
  t.strictSame(order, ['fit', 'huge', 'thin', 'leader', 'silent'])
})

t.test('the first stage has a gateway of each group that the change touches', async t => {
  const stored: Record<string, object> = {
    'gateway/eu1': { labels: { region: 'eu' } },
    'gateway/eu2': { labels: { region: 'eu' } },
    'gateway/us1': { labels: { region: 'us' } },
    'group/eu': { select: { region: 'eu' } },
    'group/us': { select: { region: 'us' } },
    'limit/old': { group: 'eu' },
  }
  const first = async (changes: Record<string, object | null>, chosen?: string) => {
    const members = ['eu1', 'other', 'eu2', 'us1']
    const before = (name: string) => stored[name] ?? null
    const write = { writes: new Map(Object.entries(changes)), before }
    return chooseFirstStageGateways(members, await audiencesOf(write, members), chosen).sort()
  }
  const us = { group: 'us' }
  t.strictSame(await first({ 'limit/a': {} }), ['eu1'])
  t.strictSame(await first({ 'limit/a': {}, 'limit/b': us }), ['us1'])
  t.strictSame(await first({ 'limit/old': null, 'limit/b': us }), ['eu1', 'us1'])
  t.strictSame(await first({ 'limit/old': {} }), ['other'], 'where it is new')
  t.strictSame(await first({ 'group/us': { select: { region: 'eu' } } }), ['eu1', 'us1'])
  t.strictSame(await first({ 'limit/a': {}, 'limit/b': us }, 'eu2'), ['eu2', 'us1'])
  t.strictSame(await first({ 'limit/a': {} }, 'down'), [])
  t.strictSame(stageSizes(5, 2), [2, 5])
})
