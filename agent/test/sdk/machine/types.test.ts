/** The types that `defineMachine` gives to an author's functions and to the client. The type checker runs most of this. */
import t from 'tap'
import { z } from 'zod'
import { connect, type Machine } from '../../../src/sdk/client/client.ts'
import {
  type CommandContext,
  type Database,
  defineMachine,
  type MemoryMachine,
} from '../../../src/sdk/machine/author.ts'

type Same<One, Other> = [One, Other] extends [Other, One]
  ? 0 extends 1 & One
    ? false
    : true
  : false
type Tree = { at: Date; children: Tree[] }

const shop = defineMachine({
  name: 'shop',
  state: () => ({ stock: new Map<string, bigint>(), count: 0 }),
  schemas: {
    order: z.object({
      item: z.string(),
      count: z.int().default(1),
      at: z.iso.date().transform(day => new Date(day)),
    }),
    page: z.object({ size: z.coerce.number() }),
  },
  commands: {
    order(state, args, context) {
      true satisfies Same<typeof state, { stock: Map<string, bigint>; count: number }>
      true satisfies Same<typeof args, { item: string; count: number; at: Date }>
      true satisfies Same<typeof context, CommandContext>
      return args
    },
    add(state, by: number) {
      state.count += by
    },
    reset: ({ stock }) => stock.clear(),
    unchecked: (_, args: { at: Date }) => args.at,
  },
  queries: {
    all: ({ stock }) => ({
      stock,
      tags: new Set(['a']),
      bytes: Uint8Array.of(1),
      pair: [1n, 2] as [bigint, number],
    }),
    find: ({ stock }, { item }: { item: string }) => stock.get(item),
    above: ({ count }, { min }: { min: number }) => count > min,
    page: (_, { size }) => size,
    tree: (): Tree => ({ at: new Date(0), children: [] }),
  },
  samples: [['add', 2], ['reset'], ['order', { item: 'a', count: 1, at: new Date(0) }]],
})
shop satisfies MemoryMachine

const call: Machine<typeof shop> = shop.test()

t.test('a reply has the type that the client states', async t => {
  const order = await call('POST /order', { json: { item: 'a', at: '2030-01-31' } })
  true satisfies Same<typeof order, { item: string; count: number; at: string }>
  t.strictSame(order, { item: 'a', count: 1, at: '2030-01-31T00:00:00.000Z' })

  const all = await call('GET /all')
  true satisfies Same<
    typeof all,
    { stock: [string, string][]; tags: string[]; bytes: string; pair: [string, number] }
  >
  t.strictSame(all, { stock: [], tags: ['a'], bytes: 'AQ==', pair: ['1', 2] })

  const added = await call('POST /add', { json: 2 })
  true satisfies Same<typeof added, null>
  const found = await call('GET /find', { query: { item: 'a', consistent: true } })
  true satisfies Same<typeof found, string | null>
  const above = await call('POST /above/query', { json: { min: 1 }, query: { consistent: true } })
  const size = await call('GET /page', { query: { size: 5 } })
  const tree = await call('GET /tree')
  t.strictSame(
    [
      added,
      found,
      above satisfies boolean,
      size satisfies number,
      tree.children[0]?.at satisfies string | undefined,
    ],
    [null, null, true, 5, undefined],
  )
})

t.test('the client accepts only arguments that arrive as the function expects them', t => {
  type Accepts<Route extends Parameters<typeof call>[0], Input> =
    [Route, Input] extends Parameters<typeof call<Route>> ? true : false
  true satisfies Accepts<
    'POST /order',
    { json: { item: string; at: string }; idempotencyKey: string }
  >
  false satisfies Accepts<'POST /order', { json: { item: string } }>
  false satisfies Accepts<'POST /order', { json: { item: string; at: Date } }>
  false satisfies Accepts<'POST /order', object>
  false satisfies Accepts<'POST /unchecked', { json: { at: Date } }>
  false satisfies Accepts<'POST /unchecked', { json: { at: string } }>
  true satisfies Accepts<'POST /reset', object>
  true satisfies Accepts<'POST /page/query', { json: { size: string } }>
  false satisfies Accepts<'POST /page/query', { json: { size: bigint } }>
  true satisfies Accepts<'GET /find', { query: { item: string } }>
  false satisfies Accepts<'GET /find', { query: { consistent: true } }>
  false satisfies Accepts<'GET /above', { query: { min: number } }>
  false satisfies Accepts<'GET /above', { query: { min: string } }>
  false satisfies 'GET /order' extends Parameters<typeof call>[0] ? true : false

  const bare = defineMachine({
    name: 'bare',
    state: () => new Set<string>(),
    commands: { add: (set, name: string) => set.add(name) },
  })
  true satisfies Same<Parameters<Machine<typeof bare>>[0], 'POST /add'>
  t.equal(bare.samples.length + shop.samples.length, 3)
  t.end()
})

t.test('only queries can be watched, with their types', async t => {
  const { watch } = connect(['localhost:8100']).machine<typeof shop>('shop')
  const found = watch('GET /find', { query: { item: 'a' }, signal: AbortSignal.abort() })
  true satisfies Same<typeof found, AsyncGenerator<string | null, void>>
  false satisfies 'POST /order' extends Parameters<typeof watch>[0] ? true : false
  watch('POST /above/query', { json: { min: 1 } }) satisfies AsyncGenerator<boolean>
  t.strictSame(await found.next(), { done: true, value: undefined })
})

t.test('test() stands in for the client, and explicit type arguments fit', async t => {
  type State = { n: number }
  type None = Record<never, never>
  const commands = { add: (state: State) => ++state.n }
  const queries = { count: (state: State) => state.n }
  const definition = { name: 'tally', state: () => ({ n: 0 }), commands, queries }
  definition satisfies Parameters<typeof defineMachine<State, typeof commands>>[0]
  definition satisfies Parameters<typeof defineMachine<State, typeof commands, None>>[0]
  const forVisitors = { ...definition, public: ['count'] }
  forVisitors satisfies Parameters<
    typeof defineMachine<State, typeof commands, None, unknown, typeof queries>
  >[0]
  const tally: ReturnType<typeof defineMachine<State, typeof commands, None, typeof queries>> =
    defineMachine(definition)
  const add = (call = connect('localhost:8100').machine<typeof tally>('tally')) => call('POST /add')
  t.equal(await add(tally.test()), 1)

  const ofDatabase = { one: () => 1 }
  const stored = defineMachine<typeof ofDatabase, None, string>({
    name: 'a',
    migrations: [],
    commands: ofDatabase,
  })
  const one = (call = connect('localhost:8100').machine<typeof stored>('a')) => call('POST /one')
  t.equal(await one(stored.test()), 1)
})

t.test('public and samples name commands whose parameters are inferred', async t => {
  const call = defineMachine({
    name: 'a',
    migrations: [],
    schemas: { twice: z.number() },
    public: ['twice'],
    commands: { twice: (_, n) => 2 * n },
    samples: [['twice', 1]],
  }).test()
  const result = await call('POST /twice', { json: 2 })
  true satisfies Same<typeof result, number>
  t.equal(result, 4)
})

t.test('public names an inline query beside commands with annotated parameters', async t => {
  const commands = { twice: (_db: Database, n: number) => 2 * n }
  const call = defineMachine({
    name: 'a',
    migrations: [],
    public: ['twice', 'one'],
    commands,
    queries: { one: db => db.prepare<[], number>('SELECT 1').pluck().all() },
  }).test()
  const result = await call('GET /one')
  true satisfies Same<typeof result, number[]>
  t.strictSame(result, [1])
})
