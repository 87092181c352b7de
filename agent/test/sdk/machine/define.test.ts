/** Definitions of the short form, their versions, and `test()`. */
import t from 'tap'
import { z } from 'zod'
import { defineMachine, type MemoryMachine } from '../../../src/sdk/machine/author.ts'
import { applyOrReject } from '../../../src/sdk/machine/contract/commands.ts'
import { comparedState } from '../../../src/sdk/machine/contract/plain-routes.ts'
import { readSnapshot } from '../../../src/sdk/machine/state.ts'
import { instanceFrom } from '../../../src/store/engines/attached/load.ts'

const stateOf = (machine: MemoryMachine): unknown => readSnapshot(machine.snapshot()).state

function run(machine: MemoryMachine, commands: readonly Uint8Array[]): void {
  for (const command of commands) {
    applyOrReject({ index: 1, timeMs: 0 }, context => machine.apply(command, context))
  }
}

t.test('a mistake in the definition is named at once', async t => {
  const good = { name: 'a', state: () => ({}), commands: { a() {} } }
  for (const [change, message] of [
    [{ state: {} }, /state must be a function/],
    [{ state: () => {} }, /state must return an object.*but returned undefined/],
    [{ state: () => ({ url: new URL('http://a') }) }, /^state\.url is an instance of URL/],
    [{ query: {} }, /"query" is unknown; the fields are name, state/],
    [{ commands: undefined }, /commands must be an object/],
    [{ commands: { a: {} } }, /the command a must be a function/],
    [{ commands: { async a() {} } }, /the command a must not be async/],
    [{ queries: { b: async () => 1 } }, /the query b must not be async/],
    [{ commands: { query() {} } }, /rename the command query/],
    [{ commands: { 'a/query'() {} } }, /the name of the command "a\/query" must be/],
    [{ queries: { a() {} } }, /a is both a command and a query/],
    [{ schemas: { b: z.object({}) } }, /schemas\.b has no command or query/],
    [{ schemas: { a: { seat: z.string() } } }, /schemas\.a must be a Standard Schema/],
    [{ samples: [['a'], ['b']] }, /samples\[1\] must be \[the name of a command/],
    [{ samples: [Uint8Array.of(1)] }, /samples\[0\] must be/],
  ] as const) {
    t.throws(() => defineMachine({ ...good, ...change } as never), message)
  }
})

t.test('each node gets its own instance of the default export', async t => {
  const INITIAL = { names: [] as string[] }
  const machine = defineMachine({
    name: 'a',
    state: () => INITIAL,
    commands: { add: ({ names }, name: string) => names.push(name) },
    samples: [['add', 'robin']],
  })
  const create = (exports: object) =>
    instanceFrom('a.ts', exports, { directory: null }) as MemoryMachine
  const one = create({ default: machine })
  const compiled = create({ default: { default: machine } })
  run(one, machine.samples)
  t.strictSame([one, compiled, machine].map(stateOf), [
    { names: ['robin'] },
    INITIAL,
    { names: [] },
  ])
  for (const exports of [{}, { machine }, { default: { name: 'a' } }]) {
    t.throws(
      () => create(exports),
      /a\.ts does not export .*createMachine.*export default defineMachine/,
    )
  }
})

t.test('versions with other fields lose nothing', async t => {
  const versionOf = (state: Record<string, number>) =>
    defineMachine({
      name: 'a',
      state: () => state,
      commands: {
        add(state, name: string) {
          state[name] = (state[name] ?? 0) + 1
        },
        remove: (state, name: string) => delete state[name],
      },
      samples: [
        ['add', 'a'],
        ['add', 'b'],
        ['remove', 'gone'],
      ],
    })
  const first = versionOf({ a: 0, gone: 0 })
  run(first, first.samples)
  const second = versionOf({ c: 5, b: 9, gone: 0 })
  second.restore(first.snapshot())
  t.equal(JSON.stringify(stateOf(second)), '{"a":1,"b":1,"c":5}')
  const snapshot = second.snapshot()
  for (const machine of [first, second]) {
    machine.restore(snapshot)
    t.strictSame(machine.snapshot(), snapshot)
  }

  const ofMap = defineMachine({ name: 'a', state: () => new Map(), commands: {} })
  t.throws(
    () => ofMap.restore(snapshot),
    /the stored state is .* Object, but state\(\) returns .* Map/,
  )
  t.throws(() => run(ofMap, first.samples), /this version has no command "add"/)
  t.throws(() => first.restore(Uint8Array.of(0xa0)), /not written by defineMachine/)
})

t.test(
  'a constant of the state machine in the state makes no difference between nodes',
  async t => {
    const ROLES = ['guest']
    const definition = defineMachine({
      name: 'users',
      state: () => ({ users: [] as object[] }),
      commands: { add: ({ users }) => users.push({ roles: ROLES }) },
      samples: [['add', {}]],
    })
    const create = () =>
      instanceFrom('users', { default: definition }, { directory: null }) as MemoryMachine
    const [command] = Reflect.get(definition, 'samples')
    const add = (machine: MemoryMachine) =>
      applyOrReject({ index: 1, timeMs: 0 }, context => machine.apply(command, context))
    const compared = (machine: MemoryMachine) => comparedState(machine, machine.snapshot())
    const running = create()
    const restored = create()
    add(running)
    restored.restore(running.snapshot())
    for (let more = 0; more < 2; more++) {
      add(running)
      add(restored)
      t.strictNotSame(restored.snapshot(), running.snapshot())
      t.strictSame(compared(restored), compared(running))
    }
    ROLES.push('admin')
    t.strictNotSame(compared(restored), compared(running), 'unless the constant is changed')
  },
)

t.test('a replaced Date constructor changes nothing', async t => {
  const machine = defineMachine({ name: 'a', state: () => ({ at: new Date(7) }), commands: {} })
  const snapshot = machine.snapshot()
  const original = Date
  globalThis.Date = new Proxy(original, {})
  try {
    machine.restore(snapshot)
    t.strictSame(machine.snapshot(), snapshot)
  } finally {
    globalThis.Date = original
  }
})

t.test('test() finds what a cluster would find later, and undoes the call', async t => {
  const FREE = { price: 0 }
  const machine = defineMachine({
    name: 'a',
    state: () => ({ items: [] as unknown[] }),
    schemas: { add: z.object({ item: z.string() }) },
    commands: {
      add: ({ items }, { item }, { reject }) =>
        items.includes(item) ? reject('TAKEN') : items.push(item),
      halfDone({ items }) {
        items.push('half')
        throw new Error('a bug')
      },
      rejectsLate({ items }, _, { reject }) {
        items.push('late')
        reject('NO')
      },
      badCode: (_, __, { reject }) => reject('no'),
      unstorable: ({ items }) => items.push(/a/),
      promises: () => Promise.reject(new Error('later')),
      keepsConstant({ items }) {
        items[1] = FREE
      },
    },
    queries: { all: ({ items }) => items, pop: ({ items }) => items.pop() },
  })
  const call = machine.test()
  t.equal(await call('POST /add', { json: { item: 'a' } }), 1)
  await t.rejects(call('POST /add', { json: { item: 'a' } }), { status: 422, code: 'TAKEN' })
  await t.rejects(call('POST /add', { json: {} as never }), {
    status: 400,
    errors: [{ field: 'item' }],
  })
  await t.rejects(call('POST /halfDone'), /a bug/)
  await t.rejects(call('POST /rejectsLate'), /changed the state before reject\('NO'\)/)
  await t.rejects(call('POST /badCode'), /a code has 1 to 64 characters/)
  await t.rejects(call('POST /unstorable'), /state\.items\[1\] is an instance of RegExp/)
  await t.rejects(call('POST /promises'), /the command promises must not be async/)
  await t.rejects(call('GET /pop'), /the query changed the state/)
  t.strictSame(await call('GET /all'), ['a'])
  await call('POST /keepsConstant')
  await t.rejects(call('POST /keepsConstant'), /state\.items\[1\] is also kept outside the state/)
  t.strictSame(await machine.test()('GET /all'), [])
})

t.test('the queries of test() can be watched', async t => {
  const inMemory = defineMachine({
    name: 'a',
    state: () => [],
    commands: { add: all => all.push(1), skip() {} },
    queries: { count: all => all.length },
  })
  const withDatabase = defineMachine({
    name: 'a',
    migrations: ['CREATE TABLE t (a)'],
    commands: { add: db => db.prepare('INSERT INTO t VALUES (1)').run(), skip() {} },
    queries: { count: db => db.prepare('SELECT count(*) FROM t').pluck().get() },
  })
  for (const call of [inMemory.test(), withDatabase.test()]) {
    const controller = new AbortController()
    const counts = call.watch('GET /count', { signal: controller.signal })
    t.equal((await counts.next()).value, 0)
    const second = counts.next()
    await call('POST /skip')
    await call('POST /add')
    t.equal((await second).value, 1)
    const end = counts.next()
    controller.abort()
    t.equal((await end).done, true)
    await t.rejects(call.watch('POST /add').next(), /is no query/)
  }
})
