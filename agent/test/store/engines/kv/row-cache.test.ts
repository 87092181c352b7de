/** The row cache must not change any answer. */

import t from 'tap'
import { encodeCommand } from '../../../../src/store/api/kv/command.ts'
import type { StoredRow } from '../../../../src/store/api/kv/row.ts'
import { operation } from '../../../../src/store/api/kv/transaction.ts'
import { KvStateMachine } from '../../../../src/store/engines/kv/kv-state-machine.ts'
import { RowCache } from '../../../../src/store/engines/kv/row-cache.ts'
import { entry, IDENTITY, NONE } from '../entries.ts'
import { setText, text } from './kv-subject.ts'

const transaction = (...operations: ReturnType<typeof operation>[]): Uint8Array =>
  encodeCommand({ kind: 'transaction', operations })

/** Commands that change `k` in different ways, and the value afterwards; null: deleted. */
const CHANGES: readonly (readonly [name: string, command: Uint8Array, value: string | null])[] = [
  ['a fast-path set', setText('k', 'b'), 'b'],
  ['a transaction', transaction(operation('set', text('k'), { value: text('c') })), 'c'],
  ['a delete', encodeCommand({ kind: 'delete', key: text('k') }), null],
  ['a delete of its prefix', transaction(operation('delete-tree', text(''))), null],
  [
    'a set in a transaction that fails',
    transaction(
      operation('set', text('k'), { value: text('d') }),
      operation('get', text('k')),
      operation('check-not-exists', text('k')),
    ),
    'a',
  ],
]

for (const [name, command, value] of CHANGES) {
  t.test(`a cached row is read again after ${name}`, async t => {
    const machine = new KvStateMachine({ file: null })
    await machine.open(IDENTITY)
    t.teardown(() => machine.close())
    let index = 0
    const apply = async (command: Uint8Array): Promise<void> => {
      await machine.apply([entry(++index, 1, command)], NONE)
      // Flushes the write buffer, so that the next get reads the table.
      machine.query({ kind: 'lifetimes' })
    }
    const getValue = (): string | null => {
      const { row } = machine.query({ kind: 'get', key: text('k') })
      return row === null ? null : Buffer.from(row.value).toString()
    }
    await apply(setText('k', 'a'))
    t.strictSame([getValue(), getValue()], ['a', 'a'])
    await apply(command)
    t.strictSame([getValue(), getValue()], [value, value])
  })
}

function row(bytes: number): StoredRow {
  const key = text('k')
  const value = new Uint8Array(bytes)
  const indexes = { createIndex: 1, modifyIndex: 1, lockIndex: 0 }
  return { key, value, ...indexes, flags: 0n, session: '', contentType: '', ttlMs: 0 }
}

t.test('the size of the cache is limited, and rows that are read again stay longest', t => {
  const cache = new RowCache()
  const small = row(8 * 1024)
  cache.add('read often', small)
  cache.add('read once', small)
  const others = 10 * 1024
  let found = 0
  for (let at = 0; at < others; at++) {
    cache.add(`k${at}`, small)
    if (cache.find('read often') === null) t.fail(`dropped after ${at} other rows`)
  }
  for (let at = 0; at < others; at++) if (cache.find(`k${at}`) !== null) found++
  t.equal(cache.find('read once'), null)
  t.ok(found * 8 * 1024 < 32 * 1024 * 1024, `${found} of ${others}`)
  cache.add('large', row(64 * 1024))
  t.equal(cache.find('large'), null)
  t.end()
})
