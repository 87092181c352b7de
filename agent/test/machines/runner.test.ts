import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises'
import t from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import { Runner } from '../../src/machines/process/runner.ts'

const ADD = Uint8Array.of(1)
/** As a command or query, it throws and makes the state useless. */
const FAIL = Uint8Array.of(0)
const FAILED = { thrown: 'failed' }

/** A counter. Each stored batch is the count after it. */
class Counter {
  present = null
  isStuck = false
  count = 0

  constructor(stored) {
    this.stored = stored
  }

  async advance() {
    await nextTurn()
    const sequence = this.present === null ? 0 : this.present.sequence + 1
    this.count = this.stored[sequence]
    this.present = { sequence, index: sequence, routes: 'routes' }
  }

  query([{ bytes }]) {
    if (bytes !== FAIL) return [Uint8Array.of(this.count)]
    this.discard()
    return [FAILED]
  }

  run(commands) {
    if (commands[0].bytes === FAIL) {
      this.discard()
      return { outcomes: [FAILED], batch: null }
    }
    const outcomes = commands.map(() => ({ kind: 'done', value: ++this.count }))
    return { outcomes, batch: { bytes: this.count, ms: 0 } }
  }

  confirm(index) {
    this.present = { ...this.present, sequence: index, index }
  }

  discard() {
    this.present = null
  }
}

function setUp(stored = [0]) {
  const state = new Counter(stored)
  const agent = {
    view: { sequence: stored.length - 1, mayRun: true, isRetired: false },
    async append({ bytes }) {
      agent.view.sequence = stored.push(bytes) - 1
      return agent.view.sequence
    },
    enter(entered) {
      agent.entered = entered
    },
    end: error => t.error(error),
  }
  const runner = new Runner(agent, state)
  const propose = (bytes = ADD, isContinuation = false) =>
    runner.propose({ bytes, idempotency: null, request: 1, isContinuation })
  const count = async () => (await runner.query(0, { bytes: ADD })).value[0]
  return { agent, state, stored, runner, propose, count }
}

t.test('commands that wait together share a batch, after all stored ones', async t => {
  const { propose, stored } = setUp([0, 5, 7])
  const results = await Promise.all([propose(), propose()])
  t.strictSame(
    results,
    [8, 9].map(value => ({ value: { kind: 'done', value }, index: 3 })),
  )
  t.strictSame(stored, [0, 5, 7, 9])
})

for (const outcome of ['refused', 'unknown']) {
  t.test(`F2: no query or task sees a command whose batch is ${outcome}`, async t => {
    const { agent, state, runner, propose, count } = setUp([0, 5])
    let seen = null
    agent.append = async () => {
      seen = Promise.all([count(), runner.task(async () => state.count)])
      await nextTurn()
      await nextTurn()
      return outcome
    }
    t.equal(await propose(), outcome)
    t.strictSame(await seen, [5, 5])
  })
}

for (const [appended, expected] of [
  [1, FAILED],
  ['refused', 'refused'],
  ['unknown', 'refused'],
]) {
  t.test(`F2: a throw counts only if its batch is stored: ${appended}`, async t => {
    const { agent, state, propose } = setUp()
    state.run = () => ({ outcomes: [{ kind: 'done' }, FAILED], batch: { bytes: 1, ms: 0 } })
    agent.append = async ({ requests }) => {
      t.equal(requests.length, 1)
      return appended
    }
    t.equal((await Promise.all([propose(), propose(FAIL)]))[1], expected)
  })
}

t.test('G6: a command is refused if it may not follow the head that it would run on', async t => {
  const { runner, stored } = setUp([0, 5, 7])
  const proposeAfter = seen =>
    runner.propose({ bytes: ADD, idempotency: null, request: 1, mayFollow: head => head === seen })
  const [stale, current] = await Promise.all([proposeAfter(1), proposeAfter(2)])
  t.equal(stale, 'refused')
  t.hasStrict(current, { index: 3 })
  t.strictSame(stored, [0, 5, 7, 8])
})

t.test('F4: a request starts once the state includes its batch', async t => {
  const { runner, state } = setUp([0, 5, 7])
  const seen = new Promise(resolve =>
    runner.start({ sequence: 2, settle: () => resolve(state.count) }),
  )
  t.equal(await seen, 7)
})

t.test('failing queries do not keep out a command, nor failing commands a query', async t => {
  const { runner, propose, count } = setUp()
  const tenTimes = act => Promise.all(Array.from({ length: 10 }, act))
  const queries = tenTimes(() => runner.query(0, { bytes: FAIL }))
  t.hasStrict(await Promise.race([queries, propose()]), { index: 1 })
  await queries
  const commands = tenTimes(() => propose(FAIL))
  t.equal(await Promise.race([commands, count().then(count)]), 1)
  t.strictSame(await commands, Array(10).fill(FAILED))
})

t.test('before a deployment, only requests that have begun to write go on', async t => {
  const { runner, propose } = setUp()
  runner.admits = 'continuations'
  const held = propose()
  t.equal((await propose(ADD, true)).value.value, 1)
  runner.admits = 'all'
  runner.wake()
  t.equal((await held).value.value, 2)
})

t.test('a node that may not store runs no command', async t => {
  const { agent, propose, count } = setUp()
  agent.view.mayRun = false
  t.equal(await propose(), 'refused')
  t.equal(await count(), 0)
})

t.test('without its state, it hands all requests back', async t => {
  const { agent, state, runner, propose } = setUp()
  state.isStuck = true
  t.strictSame(await Promise.all([propose(), runner.query(0, { bytes: ADD })]), [
    'elsewhere',
    'elsewhere',
  ])
  await t.rejects(
    runner.task(async () => {}),
    /lacks its state/,
  )
  t.equal(agent.entered, 'differs')
})

t.test('an abandoned query does not run', async t => {
  const { runner, state } = setUp()
  state.query = () => t.fail('it has run')
  t.equal(await runner.query(0, { bytes: ADD, isAbandoned: () => true }), 'dropped')
})

t.test('what has waited too long is dropped, but never a command that has run', async t => {
  const { agent, state, runner, count } = setUp()
  const { append } = agent
  const work = { bytes: ADD, waitsUntil: performance.now() }
  let dropped = null
  agent.append = async batch => {
    void Promise.all([
      runner.propose(work),
      runner.query(0, work),
      new Promise(settle => runner.start({ ...work, sequence: 1, settle })),
    ]).then(outcomes => {
      dropped = outcomes
    })
    await until('they are answered', () => dropped)
    return append(batch)
  }
  const { run } = Counter.prototype
  state.run = commands => {
    commands[0].waitsUntil = 0
    return run.call(state, commands)
  }
  t.hasStrict(await runner.propose({ bytes: ADD }), { index: 1 })
  t.strictSame(dropped, ['dropped', 'dropped', 'dropped'])
  t.equal(await count(), 1)
})

/** The time that a caller has used fades within seconds. So a run that a stall has prolonged is repeated, whatever its result. */
function withoutStall(run) {
  return until('the host does not stall', async () => {
    const start = performance.now()
    const order = await run()
    return performance.now() - start < 1_200 && order
  })
}

t.test('the time of a rebuild counts for the caller whose query has failed', async t => {
  const order = await withoutStall(async () => {
    const { runner, state } = setUp()
    state.advance = () => pause(100).then(() => Counter.prototype.advance.call(state))
    const order = []
    const ask = (callerId, bytes) =>
      runner.query(0, { bytes, callerId }).then(() => order.push(callerId))
    await Promise.all([ask('a', FAIL), ask('a', FAIL), ask('b', ADD)])
    return order
  })
  t.strictSame(order, ['a', 'b', 'a'])
})

t.test('a request that has waited for a rebuild goes before the next failure', async t => {
  const order = await withoutStall(async () => {
    const { runner, state } = setUp()
    state.advance = () => pause(100).then(() => Counter.prototype.advance.call(state))
    const order = []
    const ask = (callerId, bytes) =>
      runner.query(0, { bytes, callerId }).then(() => order.push(callerId))
    const first = ask('a', FAIL)
    const second = ask('a', FAIL)
    await first
    await new Promise(settle => runner.start({ sequence: 0, settle }))
    await Promise.all([ask('b', ADD), second])
    return order
  })
  t.strictSame(order, ['a', 'b', 'a'])
})

const LONG = new Uint8Array(600_000)
for (const [what, bytes, value, expected] of [
  ['long arguments', LONG, null, ['b', 'a']],
  ['a long result', ADD, LONG, ['b', 'a']],
  ['a short command', ADD, null, ['a', 'b']],
]) {
  t.test(`whose turn is next after a slow disk has stored ${what}`, async t => {
    const order = await withoutStall(async () => {
      const { agent, runner, state } = setUp()
      const { append } = agent
      agent.append = batch => pause(200).then(() => append(batch))
      const order = []
      state.run = commands => {
        order.push(...commands.map(({ callerId }) => callerId))
        return {
          outcomes: commands.map(() => ({ kind: 'done', value })),
          batch: { bytes: 1, ms: 0 },
        }
      }
      await runner.propose({ bytes, callerId: 'a' })
      await Promise.all(['a', 'b'].map(callerId => runner.propose({ bytes: ADD, callerId })))
      return order
    })
    t.strictSame(order.slice(1), expected)
  })
}
