import t from 'tap'
import { Overflow, PartialCopyKeys } from '../../../src/keys/memory-reads/overflow.ts'

const THEN = { now: 0, deletions: 5, capacity: 100 }

t.test('all keys are tried again only if they may fit now', async t => {
  const overflow = new Overflow(THEN, true)
  t.notOk(overflow.mayFit({ ...THEN, now: 3_599_000 }))
  t.ok(overflow.mayFit({ ...THEN, now: 3_600_000 }), 'after an hour')
  t.ok(overflow.mayFit({ ...THEN, capacity: 200 }), 'at once in a larger memory')
  t.notOk(overflow.mayFit({ ...THEN, now: 29_000, deletions: 6 }))
  t.ok(overflow.mayFit({ ...THEN, now: 30_000, deletions: 6 }), 'after a deletion')
  t.ok(new Overflow(THEN, false).mayFit({ ...THEN, now: 30_000 }), 'in a memory that was in use')
})

t.test('a value that grows large leaves the copy', async t => {
  const keys = new PartialCopyKeys()
  const key = Buffer.from('a')
  const large = Buffer.alloc(16 * 1024 + 1)
  t.notOk(keys.want({ key, value: large }))
  t.ok(keys.want({ key, value: Buffer.from('1') }))
  await keys.admit({ row: async () => null })
  const changes = [key, Buffer.from('b')].map(key => ({ key, value: large, row: null }))
  t.same(keys.filter([{ index: 7, changes }]), [
    { index: 7, changes: [{ key, value: null, row: null }] },
  ])
})

t.test('a key that keeps changing leaves the copy, once nginx has deleted its row', async t => {
  const keys = new PartialCopyKeys()
  const change = { key: Buffer.from('a'), value: Buffer.from('1'), row: null }
  const sent = (...indexes: number[]) =>
    keys
      .filter(indexes.map(index => ({ index, changes: [change] })))
      .map(({ changes }) => (changes[0]?.value ? 'set' : 'delete'))
  const read = () => keys.want(change) && keys.admit({ row: async () => null })
  await read()
  t.same(sent(1, 2, 3), ['set', 'set', 'set'])
  t.same(sent(3, 4), ['set', 'delete'], 'a change that is sent again does not count')
  keys.onConfirmed(3)
  t.same(sent(4, 5), ['delete', 'delete'], 'again after a batch that failed')
  await read()
  keys.onConfirmed(5)
  t.same(sent(6, 7, 8, 9), ['set', 'set', 'set', 'delete'], 'a read brings it back')
  keys.onConfirmed(9)
  t.same([sent(10), keys.isEmpty], [[], true])
  t.notOk(keys.onConfirmed(8), 'an older copy may have the row')
})
