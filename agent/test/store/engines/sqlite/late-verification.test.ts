// tier: rest

/** A large database is verified while it is in use. */

import { closeSync, openSync, readSync, statSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { until } from '../../../../../scripts/lib/until.ts'
import { MachineDamaged } from '../../../../src/sdk/engine/state-machine.ts'
import { KvStateMachine } from '../../../../src/store/engines/kv/kv-state-machine.ts'
import { PageVerifier } from '../../../../src/store/engines/sqlite/checksums/page-verifier.ts'
import { entry, IDENTITY, NONE } from '../entries.ts'
import { set, setText, text } from '../kv/kv-subject.ts'

t.setTimeout(180_000)

const KEYS = 540
const PAGE_BYTES = 8192
const file = join(t.testdir(), 'kv.db')

function flipBit(position: number): void {
  const descriptor = openSync(file, 'r+')
  const byte = Buffer.alloc(1)
  readSync(descriptor, byte, 0, 1, position)
  writeSync(descriptor, Uint8Array.of(byte.readUInt8() ^ 1), 0, 1, position)
  closeSync(descriptor)
}

t.before(async () => {
  const machine = new KvStateMachine({ file })
  await machine.open(IDENTITY)
  const value = new Uint8Array(512 * 1024)
  for (let index = 1; index <= KEYS; index++)
    await machine.apply([entry(index, 1, set([{ key: text(`k${index}`), value }]))], NONE)
  await machine.close()
})

t.test('a sound one takes writes and checkpoints at once', async t => {
  const machine = new KvStateMachine({ file })
  await machine.open(IDENTITY, error => t.fail(String(error)))
  await machine.apply([entry(KEYS + 1, 1, setText('a', '1'))], NONE)
  t.equal((await machine.checkpoint()).index, KEYS + 1)
  await machine.close()
})

t.test(
  'a damaged page is reported after the first response, and nothing is served then',
  async t => {
    const position = statSync(file).size - 100
    flipBit(position)
    const machine = new KvStateMachine({ file })
    let damage: unknown = null
    await machine.open(IDENTITY, error => {
      damage = error
    })
    t.ok(machine.query({ kind: 'get', key: text('a') }).row)
    t.match(await until('it is reported', () => damage), { message: /page \d+ differs/ })
    t.throws(() => machine.query({ kind: 'get', key: text('a') }), MachineDamaged)
    await machine.close()
    const atOnce = new KvStateMachine({ file })
    await t.rejects(
      async () => atOnce.open(IDENTITY),
      MachineDamaged,
      'without a listener: at once',
    )
    flipBit(position)
  },
)

t.test('a damaged page that is written before the scan reaches it is still found', async t => {
  const position = statSync(file).size - PAGE_BYTES * 2_000
  flipBit(position + 100)
  const expected = { message: /page \d+ differs/ }
  const verifier = await PageVerifier.open(file, 0)
  const page = Math.ceil(position / PAGE_BYTES) + 1
  verifier?.late?.stop()
  await t.resolves(async () => verifier?.late?.beforeReplacing(new Map([[page - 1, 7]])))
  await t.rejects(async () => verifier?.late?.beforeReplacing(new Map([[page, 7]])), expected)
  await verifier?.late?.close()
  flipBit(position + 100)
})

t.test('damage in the first pages is found before it opens', async t => {
  flipBit(PAGE_BYTES + 100)
  const machine = new KvStateMachine({ file })
  await t.rejects(async () => machine.open(IDENTITY, () => {}), { message: /page 2 differs/ })
})
