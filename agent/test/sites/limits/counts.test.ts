// tier: rest

/** The arithmetic of rate limits and hits. On real nginx: njs/test/limits/limits.process.ts. */

import { pino } from 'pino'
import t from 'tap'
import { type Buckets, charge } from '../../../../njs/src/limits/bucket.ts'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { DecodeError } from '../../../src/lib/pure/bytes.ts'
import { Prng } from '../../../src/lib/pure/prng.ts'
import { NO_TREE } from '../../../src/platform/gather/tree.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { CountExchange, Crowding } from '../../../src/sites/limits/counts.ts'
import { FleetBuckets, PREFIX_LENGTH } from '../../../src/sites/limits/fleet-buckets.ts'
import { HitCounts } from '../../../src/sites/limits/hit-counts.ts'
import { decodeReport, encodeReport, PeerReports } from '../../../src/sites/limits/report.ts'
import { NOTICE_BYTES_MAX } from '../../../src/store/api/notices.ts'
import type { Count } from '../../../src/types/njs-types.ts'

const PEER = asNodeId('node1')

/** One item of njs's shared dict. As there, `incr` continues an item that has expired. */
class OneBucket implements Buckets {
  now = 0
  value: number | undefined
  expires = 0
  /** Another worker, which runs once before the next write. */
  other: (() => void) | null = null

  get(): number | undefined {
    return this.now < this.expires ? this.value : undefined
  }

  add(key: string, value: number, timeoutMs: number): boolean {
    this.#yield()
    const isFree = this.get() === undefined
    if (isFree) this.set(key, value, timeoutMs)
    return isFree
  }

  set(_key: string, value: number, timeoutMs: number): number {
    this.value = value
    this.expires = this.now + timeoutMs
    return value
  }

  incr(key: string, delta: number, initial: number, timeoutMs: number): number {
    this.#yield()
    return this.set(key, (this.value ?? initial) + delta, timeoutMs)
  }

  freeSpace(): number {
    return Infinity
  }

  #yield(): void {
    const { other } = this
    this.other = null
    other?.()
  }
}

t.test('a bucket decides as limit_req with nodelay does', async t => {
  const prng = new Prng(1)
  for (const burst of [0, 1, 5]) {
    const bucket = new OneBucket()
    const rate = [100, 100 * (burst + 1)] as const
    // nginx's state: excess requests in thousandths, at 10 requests a second
    let state = { excess: 0, at: -Infinity }
    let differences = 0
    for (let step = 0; step < 5_000; step++) {
      bucket.now += prng.between(0, 180)
      const excess = Math.max(0, state.excess - 10 * (bucket.now - state.at) + 1000)
      const passes = excess <= burst * 1000
      if (passes) state = { excess, at: bucket.now }
      if (passes !== charge(bucket, 'a', rate, bucket.now) <= rate[1]) differences++
    }
    t.equal(differences, 0, `burst ${burst}`)
  }
})

t.test('two workers at once', async t => {
  const bucket = new OneBucket()
  const rate = [100, 300] as const
  const together = (): number[] => {
    const debts: number[] = []
    bucket.other = () => debts.push(charge(bucket, 'a', rate, bucket.now))
    debts.push(charge(bucket, 'a', rate, bucket.now))
    return debts
  }
  t.strictSame(together(), [100, 200], 'both count in a new bucket')
  t.equal(bucket.expires, 201, 'which lasts until it is empty')
  t.strictSame(together(), [300, 400], 'one gets the last place')
  t.equal(bucket.value, 300, 'the other costs nothing')
  bucket.now = 10_000
  t.strictSame(together(), [100, 200], 'one starts an empty bucket again')
})

/** Ten gateways report every 50 ms for 10 s. @returns the greatest debt that nginx is told */
function greatestDebt(load: number, delayOf: (gateway: number, sentAt: number) => number): number {
  const reports = Array.from({ length: 2_000 }, (_, at) => {
    const sentAt = 50 + at * 5
    return { since: sentAt - 50, arrival: sentAt + delayOf(at % 10, sentAt) }
  }).sort((a, b) => a.arrival - b.arrival)
  const buckets = new FleetBuckets()
  const debts = reports.map(({ since, arrival }) => {
    buckets.add({ costs: [['a', 5 * load]], since, isLocal: false }, arrival)
    return buckets.takeChanged(1, arrival)[0]?.[1] ?? 0
  })
  return Math.max(...debts)
}

t.test('late counts make no debt for a visitor within the rate', async t => {
  const prng = new Prng(2)
  const jitter = () => prng.between(0, 30)
  const stall = (gateway: number, sentAt: number) => (gateway < 5 ? Math.max(0, 6_000 - sentAt) : 0)
  t.equal(greatestDebt(0.95, jitter), 0, 'out of order')
  t.equal(greatestDebt(0.95, stall), 0, 'half of the agents stall for 6 s')
  t.ok(greatestDebt(1.5, jitter) > 4_500, 'half as much again for 10 s is a debt of nearly 5 s')
})

t.test(
  'a flood of visitors is bounded, and displaces no heavy visitor and no other limit',
  async t => {
    const keyOf = (limit: string, visitor: string | number) => limit.padEnd(PREFIX_LENGTH) + visitor
    const heavy = keyOf('api', 'heavy')
    const login = keyOf('login', 1)
    const buckets = new FleetBuckets(100)
    buckets.add(
      {
        costs: [
          [heavy, 60_000],
          [login, 3_000],
        ],
        since: 0,
        isLocal: true,
      },
      0,
    )
    t.strictSame(buckets.takeChanged(9, 0), [], 'nginx knows its own requests')
    for (let at = 0; at < 1_000; at++) {
      buckets.add({ costs: [[keyOf('api', at), 6_000]], since: at, isLocal: false }, at)
    }
    t.ok(buckets.size <= 100)
    t.equal(buckets.evicted, 1_002 - buckets.size)
    t.strictSame(buckets.greatestDebts(2, 1_000), [
      [heavy, 59_000],
      [login, 2_000],
    ])
    const costs = [keyOf('api', 999), heavy, keyOf('api', 998), login].map((key): Count => [key, 1])
    t.strictSame(
      buckets.costsOfFullestBuckets(costs, 2),
      [
        [heavy, 1],
        [login, 1],
      ],
      'they are the first to be shared',
    )
    const equal = [1, 2, 3].map((at): Count => [keyOf('new', at), 1])
    t.strictSame(
      [2, 0, -1].map(count => buckets.costsOfFullestBuckets(equal, count).length),
      [2, 0, 0],
    )
    buckets.sweep(70_000)
    t.equal(buckets.size, 0)
  },
)

t.test('a limit without room is shown for a minute, and logged once', async t => {
  const clock = { time: 0, now: () => clock.time }
  const lines: string[] = []
  const crowding = new Crowding({ clock, logger: pino({}, { write: line => lines.push(line) }) })
  for (const count of [2, 3])
    crowding.recordRefusals(
      [
        ['crowded api', count],
        ['limit login', 1],
      ],
      7,
    )
  t.strictSame([crowding.limits, crowding.refused, lines.length], [['api'], 5, 1])
  clock.time = 60_001
  t.strictSame(crowding.limits, [])
})

t.test('reports are dated by the own clock', async t => {
  const reports = new PeerReports()
  const record = (run: number, sentAt: number, now: number) =>
    reports.record(PEER, { run, sentAt }, now)
  t.strictSame(record(1, 900_000, 0), { sentAt: 0, isBack: true })
  t.strictSame(record(1, 900_100, 1_000), { sentAt: 101, isBack: false }, 'held up')
  t.strictSame(record(1, 905_000, 5_000), { sentAt: 5_000, isBack: true }, 'after silence')
  t.strictSame(record(2, 7, 5_100), { sentAt: 5_100, isBack: true }, 'after a restart')
})

t.test('an agent that starts gets the debts of the others', async t => {
  const clock = new SystemClock()
  const shared = {
    nginx: null,
    findRule: () => ({}),
    peers: () => [PEER],
    followers: () => [],
    tree: NO_TREE,
    clock,
    logger: pino({ level: 'silent' }),
  }
  const old: CountExchange = new CountExchange({
    ...shared,
    notify: (_, notice) => started.onNotice(PEER, notice),
  })
  const started: CountExchange = new CountExchange({
    ...shared,
    notify: (_, notice) => old.onNotice(PEER, notice),
  })
  old.buckets.add({ costs: [['a', 3_600_000]], since: clock.now(), isLocal: true }, clock.now())
  for (const counts of [old, started]) {
    counts.onRulesChanged({ hasRules: true, hasLimits: true })
    t.teardown(() => counts.stop())
  }
  const hours = started.buckets
    .takeChanged(9, clock.now())
    .map(([key, ms]) => [key, Math.round(ms / 3_600_000)])
  t.strictSame(hours, [['a', 1]])
})

t.test('a report is divided into notices', async t => {
  const counts = Array.from({ length: 1_000 }, (_, at): Count => [`redirect /größe/${at}`, at / 8])
  const report = { kind: 'ruleHits', run: 1, sentAt: 2.5, periodMs: 3, counts } as const
  const notices = encodeReport(report)
  t.ok(notices.every(notice => notice.length <= NOTICE_BYTES_MAX))
  t.strictSame(
    notices.flatMap(notice => decodeReport(notice)?.counts),
    counts,
  )
  t.equal(decodeReport(Uint8Array.of(1)), null)
  t.throws(() => encodeReport({ ...report, counts: [['a', NaN]] }).map(decodeReport), DecodeError)
})

t.test('hits have a bounded number of series, and end with their rule', async t => {
  const ids = new Set(Array.from({ length: 500 }, (_, at) => `/a b/${at}`))
  const hits = new HitCounts((_, id) => (ids.has(id) ? {} : undefined))
  hits.addOwn([...ids].map(id => [`redirect ${id}`, 2]))
  hits.setPeerTotals(PEER, [['redirect /a b/499', 3]])
  t.equal(hits.totalOnMembers('redirect', '/a b/499'), 5)
  t.equal(hits.series().length, 201)
  ids.clear()
  hits.forgetRemovedRules()
  t.equal(hits.totalOnMembers('redirect', '/a b/499'), 0)
  t.strictSame(hits.series(), [{ kind: 'redirect', id: '', dryRun: false, hits: 600 }])
})
