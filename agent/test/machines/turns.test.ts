import t from 'tap'
import { Turns } from '../../src/machines/process/turns/turns.ts'

t.setTimeout(120_000)

const RUN_MS = 20_000

/** Each of its clients sends a request that takes `ms`, and the next one `awayMs` after the response. */
interface Load {
  readonly ms: number
  readonly awayMs?: number
  readonly clients?: number
  readonly callers?: number
  readonly isTimer?: boolean
}

/** Plays the runner on a simulated clock. @returns for each load, how much was done, and its longest wait */
function simulate(...loads: Load[]) {
  let now = 0
  let dueAt = Number.POSITIVE_INFINITY
  const after = (ms: number) => {
    dueAt = now + ms
    return () => {
      dueAt = Number.POSITIVE_INFINITY
    }
  }
  const turns = new Turns({ now: () => now, after }, () => {})
  const results = loads.map(() => ({ done: 0, longestMs: 0 }))
  let away = loads.flatMap(({ clients = 1, callers = 1, ...load }, at) =>
    Array.from({ length: clients }, (_, client) => ({
      callerId: `${at} ${client % callers}`,
      result: results[at],
      // A crowd starts in step, as it is after any long turn.
      sentAt: clients === callers ? (client / clients) * (load.awayMs ?? 1) : 0,
      ...load,
    })),
  )
  let waiting = []
  while (now < RUN_MS) {
    const arrived = away.filter(({ sentAt }) => sentAt <= now)
    away = away.filter(({ sentAt }) => sentAt > now)
    for (const { callerId, isTimer } of arrived) if (!isTimer) turns.noteTraffic(callerId)
    turns.beginRound()
    const end = now + 50
    const ran = []
    waiting = turns.sort([...waiting, ...arrived]).filter(work => {
      if (now > end || turns.isResting(work.callerId)) return true
      now += work.ms
      turns.charge(work.callerId, work.ms)
      ran.push(work)
      return false
    })
    for (const work of ran) {
      if (!work.isTimer) turns.noteTraffic(work.callerId)
      work.result.done++
      work.result.longestMs = Math.max(work.result.longestMs, now - work.sentAt)
      work.sentAt = now + (work.awayMs ?? 1)
    }
    away.push(...ran)
    if (ran.length === 0) now = Math.min(dueAt, ...away.map(({ sentAt }) => sentAt))
  }
  return results
}

const LOADS = {
  'a crowd': { ms: 0.05, awayMs: 10, clients: 64, callers: 16 },
  'a distant crowd': { ms: 0.05, awayMs: 100, clients: 64, callers: 16 },
  'a crowd at one address': { ms: 0.05, awayMs: 10, clients: 64 },
  'a busy backend': { ms: 0.2, clients: 500 },
  'reports of a second': { ms: 1000, clients: 13 },
  'many searches': { ms: 200, clients: 50 },
  'one search at a time': { ms: 200 },
  'one short search at a time': { ms: 20 },
  'slow timers': { ms: 200, clients: 128, isTimer: true },
  'a trickle': { ms: 0.1, awayMs: 100 },
  'health checks': { ms: 0.1, awayMs: 1000, clients: 8, callers: 8 },
  'a repeating timer': { ms: 0.1, awayMs: 5, isTimer: true },
}

for (const [who, keeps, beside, waitsMs] of [
  ['a crowd', 0.75, 'reports of a second', 2100],
  ['a crowd', 0.8, 'many searches', 500],
  ['a crowd', 0.8, 'one search at a time', 500],
  ['a crowd', 0.8, 'one short search at a time', 50],
  ['a crowd', 0.8, 'slow timers', 500],
  ['a crowd', 0.8, 'a busy backend', 200],
  ['a distant crowd', 0.8, 'many searches', 500],
  ['a crowd at one address', 0.4, 'many searches', 500],
  ['a crowd at one address', 0.97, 'a crowd', 15],
  ['a trickle', 0.4, 'many searches', 500],
  ['a busy backend', 0.97, 'a trickle', 200],
  ['a busy backend', 0.97, 'health checks', 200],
  ['a busy backend', 0.97, 'a repeating timer', 200],
  ['one search at a time', 0.95, 'a trickle', 250],
  ['one search at a time', 0.95, 'health checks', 250],
  ['one search at a time', 0.99, 'a repeating timer', 250],
  ['one search at a time', 0.12, 'a crowd', 1700],
  ['many searches', 0.33, 'reports of a second', RUN_MS + 1000],
] as const) {
  t.test(`${who} beside ${beside}`, async t => {
    const [alone] = simulate(LOADS[who])
    const [{ done, longestMs }] = simulate(LOADS[who], LOADS[beside])
    t.ok(done >= keeps * alone.done, `keeps ${done / alone.done}`)
    t.ok(longestMs <= waitsMs, `waits ${longestMs} ms`)
  })
}

t.test('a lone caller gets all the time', async t => {
  t.equal(simulate(LOADS['many searches'])[0].done, RUN_MS / 200)
})

t.test("the order changes only while time is short, and never within a caller's work", async t => {
  const turns = new Turns({ now: () => 0 }, () => {})
  const work = ['a1', 'b1', 'a2', 'b2'].map(name => ({ callerId: name[0], name }))
  const orderAfter = (...turnsMs: number[]) => {
    for (const ms of turnsMs) {
      turns.charge('a', ms)
      turns.beginRound()
    }
    return turns.sort([...work]).map(({ name }) => name)
  }
  t.strictSame(orderAfter(30, 30, 30), ['a1', 'b1', 'a2', 'b2'])
  t.strictSame(orderAfter(100), ['b1', 'b2', 'a1', 'a2'])
  for (let caller = 0; caller < 20_000; caller++) turns.noteTraffic(String(caller))
  t.ok(turns.callers <= 4096)
  t.strictSame(orderAfter(), ['b1', 'b2', 'a1', 'a2'], 'a full table keeps its largest user')
})
