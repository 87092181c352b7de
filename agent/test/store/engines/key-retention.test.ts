/** How long the stores of idempotency keys keep them, from feature level 11 on. */
import Driver from 'better-sqlite3'
import t from 'tap'
import {
  IDEMPOTENCY_KEYS_MAX as KNOWN,
  MemoryIdempotencyStore,
  YOUNG_KEY_MS as MINUTE,
  RESULTS_MAX,
} from '../../../src/sdk/engine/idempotency.ts'
import { CommandKeys } from '../../../src/sdk/machine/contract/command-keys.ts'
import { IdempotencyStore } from '../../../src/store/engines/sqlite/idempotency-store.ts'
import { decodeEnvelope, encodeEnvelope } from '../../../src/store/node/envelope.ts'
import { opened } from '../../sdk/machine/database/opened.ts'

const requestHash = new Uint8Array(32)
const DONE = { kind: 'done', value: null } as const
const FURTHER = `${'x'.repeat(43)}#`
const NUMBERS = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < :count)'

/** `run` says what has become of a command. `fill` adds so many results quickly. */
interface Store {
  run(key: string, nowMs: number, entryMs?: number): 'ran' | 'known' | 'full'
  fill(prefix: string, count: number, nowMs: number): void
}

function outcomeOf(act: (execute: () => typeof DONE) => unknown): ReturnType<Store['run']> {
  let hasRun = false
  const result = act(() => {
    hasRun = true
    return DONE
  })
  if (hasRun) return 'ran'
  return result?.code === 'keys-full' ? 'full' : 'known'
}

function inMemory(): Store {
  const store = new MemoryIdempotencyStore()
  return {
    run(key, nowMs, timeMs = nowMs) {
      const entry = { timeMs, idempotency: { key, requestHash, keepsYoung: true } }
      return outcomeOf(execute => store.runEntry(entry, nowMs, execute))
    },
    fill(prefix, count, timeMs) {
      const recorded = { requestHash, result: DONE, timeMs }
      for (let n = 0; n < count; n++) store.add(prefix + n, recorded)
    },
  }
}

/** Only the count has the filled results. */
function inSqlite(): Store {
  const db = new Driver(':memory:').exec(
    'CREATE TABLE _sessions (key PRIMARY KEY, request_hash, code, value, time_ms)',
  )
  const store = new IdempotencyStore(db)
  let count = 0
  return {
    run: (key, nowMs, entryMs = nowMs) =>
      outcomeOf(execute => {
        const once = store.runOnce(
          { key, requestHash, keepsYoung: true },
          { nowMs, entryMs, count },
          execute,
        )
        count = once.count
        return once.result
      }),
    fill(_, added) {
      count += added
    },
  }
}

function inDatabase(): Store {
  const { command, connection } = opened([])
  const insert = connection.prepare(
    `${NUMBERS} INSERT INTO _raft_results SELECT NULL, :prefix || i, x'', :nowMs, NULL, x'' FROM n`,
  )
  return {
    run: (key, timeMs) => outcomeOf(execute => command(execute, { key, timeMs, keepsYoung: true })),
    fill: (prefix, count, nowMs) => insert.run({ prefix, count, nowMs }),
  }
}

/** A database deletes old results only now and then. */
function runSome({ run }: Store, prefix: string, nowMs: number): void {
  for (let n = 0; n < 70; n++) run(prefix + n, nowMs)
}

for (const [create, ceiling] of [
  [inMemory, RESULTS_MAX.OTHERS],
  [inSqlite, RESULTS_MAX.STORE],
  [inDatabase, RESULTS_MAX.OTHERS],
] as const)
  t.test(`${create.name}: a key stays for a minute, and the ceiling refuses`, async t => {
    const store = create()
    store.run('first', 0)
    runSome(store, 'a', 1)
    store.fill('b', KNOWN, 1)
    runSome(store, 'c', MINUTE - 1)
    t.equal(store.run('first', MINUTE - 1), 'known')
    store.fill('d', ceiling - KNOWN - 142, MINUTE - 1)
    t.equal(store.run('last', MINUTE - 1), 'ran')
    t.equal(store.run('late', MINUTE - 1), 'full')
    t.equal(store.run('first', MINUTE - 1), 'known', 'a retry still gets its result')
    if (create !== inSqlite) t.equal(store.run(`${FURTHER}1`, MINUTE - 1), 'ran', 'a route goes on')
    t.equal(store.run('late', MINUTE + 1), 'ran', 'the refusal is not stored')
    runSome(store, 'e', MINUTE + 1)
    t.not(store.run('first', MINUTE + 1), 'known', 'an old key makes room')
  })

for (const create of [inMemory, inDatabase])
  t.test(`${create.name}: the further commands of a request do not count`, async t => {
    const store = create()
    store.run('first', 0)
    runSome(store, 'a', 0)
    store.fill(FURTHER, KNOWN + 1_000, 0)
    runSome(store, 'b', 2 * MINUTE)
    t.equal(store.run('first', 2 * MINUTE), 'known')
    store.fill('c', KNOWN, 2 * MINUTE)
    runSome(store, 'd', 2 * MINUTE)
    t.equal(store.run('first', 2 * MINUTE), 'ran')
  })

t.test('while the stored time stands still, no key is refused', async t => {
  const store = inSqlite()
  store.run('first', 2 * MINUTE)
  store.fill('a', RESULTS_MAX.STORE, 2 * MINUTE)
  t.equal(store.run('next', 2 * MINUTE), 'full')
  t.equal(store.run('next', 2 * MINUTE, 0), 'ran')
})

t.test('when the stored time begins to stand still, a database shrinks in small steps', async t => {
  const { command, connection } = opened([])
  connection
    .prepare(`${NUMBERS} INSERT INTO _raft_results SELECT NULL, i, x'', 0, NULL, x'' FROM n`)
    .run({ count: KNOWN + 1_000 })
  for (let n = 0; n < 32; n++) command(() => DONE, { key: `k${n}` })
  const count = connection.prepare('SELECT count(*) FROM _raft_results').pluck().get()
  t.ok(count > KNOWN + 900 && count < KNOWN + 1_000, `${count} results`)
})

t.test('an entry says which rule it has', async t => {
  for (const rule of [{}, { keepsYoung: true }]) {
    const idempotency = { key: 'k', requestHash, ...rule }
    const payload = encodeEnvelope({ timeMs: 1, idempotency, command: requestHash })
    t.same(decodeEnvelope(payload).idempotency, idempotency)
  }
})

t.test(
  "a route's further keys have the mark, and their state stays small in a retry too",
  async t => {
    const stored = new Map()
    for (const run of ['first', 'retry']) {
      let keys = new CommandKeys('key')
      keys.allowSkipping()
      for (let n = 0; n < 200; n++) {
        const state = JSON.stringify(keys.state())
        if (n === 199) t.ok(state.length < 300, `${run}: ${state.length} bytes`)
        keys = new CommandKeys('key')
        keys.resume(JSON.parse(state))
        const command = keys.next(Buffer.from('the same'))
        command.locate(key => stored.get(key) ?? null)
        stored.set(command.key, { requestHash: command.requestHash, hasRun: true })
        keys.noteResult(command, requestHash)
      }
      t.equal([...stored.keys()].filter(key => key[FURTHER.length - 1] === '#').length, 199)
    }
  },
)
