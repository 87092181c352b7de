/** Drawn plans, on a host that keeps all promises, and on one that does not. */
import t from 'tap'
import { Prng } from '../../../src/lib/pure/prng.ts'
import { check } from './checker.ts'
import { type History, PLANNED_REJECTION } from './history.ts'
import { drawPlan, type Plan, stepsOf } from './plan.ts'
import { failureOf, runPlan, sharedPromises } from './run-plan.ts'

const PLANS = Array.from({ length: 300 }, (_, seed) => drawPlan(new Prng(seed)))

/** One attempt, for which the route runs `count` times. */
async function historyOf(plan: Plan, count: number): Promise<History> {
  const rows = []
  const runs = []
  const failed = new Set<string>()
  let time = 0
  while (runs.length < count) {
    const events = []
    runs.push({ attempt: 'a', node: 'n', isOnVoter: true, beganAt: time++, events })
    await new Promise<void>(finish => {
      runPlan(plan, 'r', {
        async command(_, args) {
          const by = failureOf(args, failed)
          if (by !== null) throw by === 'throw' ? new Error('a bug') : { code: PLANNED_REJECTION }
          const row = String(rows.length)
          rows.push({ row, request: 'r', id: args.id, attempt: 'a' })
          return row
        },
        query: async () => rows.map(({ row }) => row),
        hold: async () => {},
        waitUntil: work => void work.catch(() => {}),
        stream: work => queueMicrotask(() => work().catch(() => {})),
        shared: sharedPromises(),
        note(event) {
          events.push({ ...event, at: time++ })
          if (event.kind === 'finished') finish()
        },
      }).catch(() => {})
    })
  }
  const attempts = [{ id: 'a', request: 'r', caller: 'c', hasKey: false, response: null }]
  return { attempts, runs, rows, writes: [], faults: [] }
}

t.test('plans are JSON, follow from their seed, and have each kind of step', async t => {
  t.strictSame(JSON.parse(JSON.stringify(PLANS)), PLANS)
  t.strictSame(drawPlan(new Prng(7)), PLANS[7])
  t.strictSame([...new Set(PLANS.flatMap(stepsOf).map(({ kind }) => kind))].sort(), [
    'command',
    'hold',
    'query',
    'shared',
    'together',
    'try',
    'unawaited',
    'wait-until',
  ])
})

t.test('one run breaks no promise, and finishes last', async t => {
  const histories = await Promise.all(PLANS.map(plan => historyOf(plan, 1)))
  t.strictSame(histories.flatMap(check), [])
  t.strictSame([...new Set(histories.map(({ runs }) => runs[0].events.at(-1).kind))], ['finished'])
})

t.test('a second run of most plans breaks "once"', async t => {
  const histories = await Promise.all(PLANS.map(plan => historyOf(plan, 2)))
  const broken = histories.filter(each => check(each).some(({ promise }) => promise === 'once'))
  t.ok(broken.length > PLANS.length / 2, `${broken.length} of ${PLANS.length}`)
})
