// tier: rest

import { join } from 'node:path'
import { setImmediate as tick } from 'node:timers/promises'
import t, { type Test } from 'tap'
import type { KvQuery } from '../../../../src/store/api/kv/query.ts'
import { operation } from '../../../../src/store/api/kv/transaction.ts'
import { KvStateMachine } from '../../../../src/store/engines/kv/kv-state-machine.ts'
import { entry, IDENTITY, NONE } from '../entries.ts'
import { fillingEntries } from './filled-machine.ts'
import { set, text } from './kv-subject.ts'

t.setTimeout(120_000)

const KEYS = 6_000
const ALL = { kind: 'rows', scope: { kind: 'prefix', bytes: text('') } } as const

/** A state machine with so many keys that an answer with all of them takes many turns. */
async function filled(t: Test) {
  const machine = new KvStateMachine({ file: join(t.testdir(), 'kv.db') })
  t.teardown(() => machine.close())
  await machine.open(IDENTITY)
  const entries = fillingEntries(KEYS, 1)
  await machine.apply(entries, NONE)
  let index = entries.length
  /** Sets the first and the last key to the index of the entry. */
  const setBoth = async () => {
    index++
    const value = text(String(index))
    const pairs = ['!first', '~last'].map(key => ({ key: text(key), value }))
    await machine.apply([entry(index, 1, set(pairs))], NONE)
  }
  await setBoth()
  return { machine, setBoth }
}

t.test('an answer in many turns has what one at once has', async t => {
  const { machine } = await filled(t)
  const trees = ['service/1', 'service/2', 'nothing'].map(key =>
    operation('get-tree', text(key), {}),
  )
  const queries: readonly KvQuery[] = [
    ALL,
    { kind: 'keys', prefix: text(''), separator: text('') },
    { kind: 'keys', prefix: text('service/'), separator: text('1') },
    { kind: 'transaction', operations: [...trees, operation('get', text('!first'), {})] },
    { kind: 'rows', scope: { kind: 'prefix', bytes: text('service/3/key-1') } },
    { kind: 'rows', scope: { kind: 'key', bytes: text('~last') } },
    { kind: 'sessions', id: null },
  ]
  for (const query of queries) {
    t.strictSame(await machine.queryInTurns(query), machine.query(query), query.kind)
  }
})

t.test('a long read shows the state as of one entry while others are applied', async t => {
  const { machine, setBoth } = await filled(t)
  const before = machine.applied().index
  let isAnswered = false
  const answer = Promise.resolve(machine.queryInTurns(ALL)).finally(() => {
    isAnswered = true
  })
  let applied = 0
  for (; !isAnswered; applied++) {
    await setBoth()
    await tick()
  }
  const { rows, applied: shown } = await answer
  const values = [rows?.at(0), rows?.at(-1)].map(row => Buffer.from(row?.value ?? NONE).toString())
  t.strictSame(values, [String(shown.index), String(shown.index)])
  t.ok(shown.index >= before, 'the answer has everything that was applied before the query')
  t.ok(applied >= 10, `${applied} entries were applied before the answer`)
})

t.test('a checkpoint during long reads is complete', async t => {
  const { machine, setBoth } = await filled(t)
  const answers = [1, 2, 3].map(() => machine.queryInTurns(ALL))
  await setBoth()
  const { index } = machine.applied()
  t.ok((await machine.checkpoint()).index >= index)
  await Promise.all(answers)
})

t.test('close ends a long read', async t => {
  const { machine } = await filled(t)
  const answers = [1, 2].map(() =>
    t.rejects(Promise.resolve(machine.queryInTurns(ALL)), /clos|not open/),
  )
  await tick()
  await machine.close()
  await Promise.all(answers)
})
