// tier: rest

/** The history of one gateway: exact in every tier, bounded, and none the worse for a crash or a damaged file. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { RANGES, type Range } from '../../../src/sites/model/traffic/api-types.ts'
import { EMPTY_CATALOG } from '../../../src/sites/traffic/catalog.ts'
import { toHistoryEntries, toRankingsEntries } from '../../../src/sites/traffic/intake.ts'
import { RecoveringStore, Store } from '../../../src/sites/traffic/last-week/store.ts'
import type { Additions, HistoryResult } from '../../../src/sites/traffic/last-week/types.ts'
import { addPacked, countOf, pack, totalOf } from '../../../src/sites/traffic/sums.ts'
import { CallerView } from '../../../src/sites/traffic/view.ts'
import { windowOf } from '../../../src/sites/traffic/window.ts'
import { temporaryDirectory } from '../../whole-cluster/harness.ts'
import { countsOf, START, tallyOf, type Visit } from './fixtures.ts'

function additionsOf(second: number, requests: number, visit: Visit = {}): Additions {
  const tally = tallyOf(second, countsOf(requests), visit)
  return {
    entries: toHistoryEntries(tally, EMPTY_CATALOG),
    notes: toRankingsEntries(tally),
    gaps: [],
  }
}

function read(store: Pick<Store, 'read'>, range: Range, now: number): HistoryResult {
  const selection = new CallerView(null, EMPTY_CATALOG).selectionOf({ range, scopes: null })
  return store.read({ ...selection, window: windowOf(range, now * 1000, true) })
}

const requestsOf = ({ curve }: HistoryResult): number => countOf(totalOf(curve), 'requests')

t.test('sums are stored without loss', async t => {
  const sums = [1, 0, 127, 128, 2 ** 32 + 1, Number.MAX_SAFE_INTEGER]
  t.strictSame(addPacked([], pack(sums)), sums)
})

t.test('each range has each of its requests once, however late they came', async t => {
  const store = new Store(null, 2 ** 25)
  const sent: (readonly [second: number, requests: number])[] = []
  const wrong: string[] = []
  let now = START
  let seed = 1
  const draw = (...choices: number[]): number => {
    seed = (seed * 48_271) % 2_147_483_647
    return choices[seed % choices.length] as number
  }
  for (let round = 1; round <= 300; round++) {
    // The clock is also set back.
    now += draw(0, 1, 1, 3, 7, 30, 200, 3_000, 40_000, -2)
    const second = now - draw(0, 0, 1, 15, 100, 5_000)
    sent.push([second, round])
    store.add(additionsOf(second, round))
    if (draw(0, 1) === 1) store.commit(null, now)
    for (const range of round % 10 === 0 ? RANGES : []) {
      const { from, end } = windowOf(range, now * 1000, true)
      const expected = sent.reduce(
        (sum, [at, count]) => sum + (at >= from && at < end ? count : 0),
        0,
      )
      const reading = read(store, range, now)
      const rows = reading.rows.map(({ sums }) => countOf(sums, 'requests'))
      const found = [requestsOf(reading), ...rows, reading.notes.paths[0]?.[1] ?? 0]
      if (found.some(count => count !== expected)) wrong.push(`${round} ${range}: ${found}`)
    }
  }
  t.ok(now - START > 8 * 86_400, 'more than a week has passed')
  t.strictSame(wrong, [])
})

t.test('a full history drops its oldest steps, and says since when it counts', async t => {
  const store = new Store(null, 200_000)
  let now = START
  for (let hour = 0; hour < 60; hour++, now += 3_600) {
    for (let site = 0; site < 5; site++)
      store.add(additionsOf(now, 1, { site: `${site}.example`, path: `/${hour}`.repeat(5_000) }))
    store.commit(null, now + 3_600)
  }
  const reading = read(store, '7d', now)
  t.ok(requestsOf(reading) > 0 && requestsOf(reading) < 300, `${requestsOf(reading)} requests`)
  t.ok(Math.abs(Number(reading.age) / 3_600 - requestsOf(reading) / 5) <= 1)
  t.equal(reading.notes.paths[0]?.[0].length, 200)
})

t.test('a crash keeps the sums and the position of the same commit', async t => {
  const file = join(temporaryDirectory(t), 'traffic/history.sqlite')
  const warnings: string[] = []
  const open = () => new RecoveringStore(file, warning => warnings.push(warning))
  const first = open()
  first.add({ ...additionsOf(START, 3), gaps: [{ from: START - 9, to: START - 5 }] })
  first.commit({ position: 'three', now: START })
  first.add(additionsOf(START, 4))
  first.close()
  const second = open()
  const reading = read(second, '1h', START + 5)
  t.strictSame([second.position(), requestsOf(reading), reading.lostSeconds], ['three', 3, 5])
  second.close()
  writeFileSync(file, 'no database'.repeat(1000))
  const third = open()
  t.strictSame([third.position(), requestsOf(read(third, '1h', START + 5))], [null, 0])
  third.close()
  t.match(warnings, [/history.sqlite: .* starts anew/])
})
