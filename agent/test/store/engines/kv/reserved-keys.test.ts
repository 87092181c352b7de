import t, { type Test } from 'tap'
import { encodeCommand, type KvCommand } from '../../../../src/store/api/kv/command.ts'
import { operation } from '../../../../src/store/api/kv/transaction.ts'
import { KvStateMachine } from '../../../../src/store/engines/kv/kv-state-machine.ts'
import { entry, IDENTITY, NONE } from '../entries.ts'

const TOKEN = Buffer.from('\0acl/token/1')
const ALL = new Uint8Array(0)

/** A state machine with the keys a, b and 0x01 of clients, and a reserved key. */
async function filled(t: Test) {
  const machine = new KvStateMachine({ file: null })
  await machine.open(IDENTITY)
  t.teardown(() => machine.close())
  let index = 0
  const run = (command: KvCommand) =>
    machine.apply([entry(++index, 1, encodeCommand(command))], NONE)
  const pair = (key: string | Uint8Array) => ({ key: Buffer.from(key), value: Buffer.from('v') })
  await run({ kind: 'set', pairs: [pair('a'), pair(Uint8Array.of(1)), pair(TOKEN), pair('b')] })
  return { machine, run }
}

const hex = (keys: readonly Uint8Array[]) => keys.map(key => Buffer.from(key).toString('hex'))
const CLIENT_KEYS = ['01', '61', '62']

t.test('queries of a prefix return no reserved keys, not even for the empty prefix', async t => {
  const { machine } = await filled(t)
  t.strictSame(
    hex(machine.query({ kind: 'keys', prefix: ALL, separator: ALL }).keys ?? []),
    CLIENT_KEYS,
  )
  const { rows } = machine.query({ kind: 'rows', scope: { kind: 'prefix', bytes: ALL } })
  t.strictSame(hex((rows ?? []).map(({ key }) => key)), CLIENT_KEYS)
  const page = machine.query({ kind: 'page', after: null, bytesMax: 1 })
  t.strictSame(hex(page.rows.map(({ key }) => key)), ['01'])
  const tree = machine.query({ kind: 'transaction', operations: [operation('get-tree', ALL)] })
  t.strictSame(
    tree.outcome.kind === 'rows' && hex(tree.outcome.rows.map(({ key }) => key)),
    CLIENT_KEYS,
    'get-tree in a transaction',
  )
})

t.test('deleting the empty prefix keeps the reserved keys', async t => {
  const { machine, run } = await filled(t)
  await run({ kind: 'transaction', operations: [operation('delete-tree', ALL)] })
  t.strictSame(machine.query({ kind: 'keys', prefix: ALL, separator: ALL }).keys, [])
  t.ok(machine.query({ kind: 'get', key: TOKEN }).row)
})

t.test('the change feed has no changes of reserved keys, only a new version number', async t => {
  const { machine, run } = await filled(t)
  const { changes } = machine
  const before = changes.reservedKeysVersion
  t.strictSame(
    (changes.read(0, 9) ?? []).flatMap(entry => hex(entry.changes.map(({ key }) => key))),
    ['61', '01', '62'],
  )
  await run({ kind: 'set', pairs: [{ key: Buffer.from('c'), value: ALL }] })
  t.equal(changes.reservedKeysVersion, before)
  await run({ kind: 'delete', key: TOKEN })
  t.not(changes.reservedKeysVersion, before)
  t.equal(changes.read(2, 9)?.length, 0)
  const { index } = machine.query({ kind: 'rows', scope: { kind: 'prefix', bytes: ALL } })
  t.equal(index, 2, 'the index of the last change of all keys stays, too')
})
