/** The ids of the timers that a timer schedules, when a restore makes it run again. */
import Driver from 'better-sqlite3'
import t from 'tap'
import { z } from 'zod'
import { DatabaseMachine } from '../../../../src/sdk/machine/database/machine.ts'
import { Scheduler } from '../../../../src/sdk/machine/database/scheduler.ts'

/** Runs a database that has one timer. `early` attempts of `relay` fail before its command, and `late` ones after it. */
async function run([name, args], { id = 'parent', early = 0, late = 0 } = {}) {
  const mails = []
  const machine = new DatabaseMachine({
    name: 'test',
    migrations: ['CREATE TABLE ids (id UNIQUE)'],
    commands: {
      later(db, timers, { after }) {
        for (const timer of timers) db.prepare('INSERT INTO ids VALUES (?)').run(after(0, ...timer))
      },
      cancel: (_, id, { cancel }) => cancel(id),
    },
    actions: {
      mail: (_, { id }) => mails.push(id),
      async relay(timers, { attempt, commands }) {
        if (attempt > early) await commands.later(timers)
        if (attempt <= early + late) throw new Error('planned')
      },
      async cancelled(timers, { id, commands }) {
        await commands.later(timers)
        await commands.cancel(id)
        await commands.later(timers)
      },
    },
  })
  const connection = new Driver(':memory:')
  machine.attach(connection)
  machine.migrate()
  connection
    .prepare('INSERT INTO _raft_new_timer VALUES (?, ?, ?, 0, ?)')
    .run(id, name, machine.kindOf(name), JSON.stringify(args))
  let timeMs = 0
  const channel = {
    propose: async bytes =>
      machine.command({ bytes, idempotency: null }, { index: 1, timeMs }).value,
    query: async bytes => machine.query(bytes),
  }
  const onError = (_, error) => {
    if (error.message !== 'planned') throw error
  }
  const scheduler = new Scheduler(machine, () => channel, onError)
  for (; Number.isFinite(timeMs); timeMs = await scheduler.nextDue())
    await Promise.all(await scheduler.startDue())
  return { mails, counts: () => connection.prepare('SELECT * FROM _raft_occurrences').all() }
}

const mailsOf = async (timer, options = {}) => (await run(timer, options)).mails
const MAIL = ['mail']
const RELAY = ['relay', [MAIL]]
const LATER = ['later', [MAIL]]

t.test('each id is unique, and the same after a restore', async t => {
  const cases = [
    ['a command', LATER, 1],
    ['the same call twice', ['later', [MAIL, MAIL]], 2],
    ['a chain', ['later', [MAIL, LATER, LATER]], 3],
    ['an action', ['relay', [MAIL, MAIL, RELAY, LATER]], 4],
    ['an action that repeats its command', RELAY, 3, { late: 2 }],
  ]
  for (const [what, timer, count, options] of cases) {
    const ids = await mailsOf(timer, options)
    t.strictSame(await mailsOf(timer, options), ids, what)
    const ofOther = await mailsOf(timer, { ...options, id: 'other' })
    t.equal(new Set([...ids, ...ofOther]).size, 2 * count, what)
    t.ok(z.array(z.uuidv4()).safeParse(ids).success, what)
  }
})

t.test('an id depends on neither other calls, failed attempts nor the release', async t => {
  const [, second] = await mailsOf(['later', [['mail', 'other'], MAIL]])
  t.equal(second, '0d50784f-0a52-4583-a20e-65112e231f2f')
  t.strictSame(await mailsOf(RELAY, { early: 2 }), ['27104de1-4a4c-4087-bd4a-fadd77010a92'])
})

t.test("an action's counts end with it", async t => {
  t.strictSame((await run(RELAY)).counts(), [])
  const cancelled = await run(['cancelled', [MAIL]])
  t.strictSame([new Set(cancelled.mails).size, cancelled.counts()], [2, []])
})
