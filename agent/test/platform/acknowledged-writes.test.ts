import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { AcknowledgedWrites } from '../../src/platform/acknowledged-writes.ts'
import { asLogIndex } from '../../src/raft/types.ts'
import type { ReadOutcome } from '../../src/store/api/node-api.ts'
import { temporaryDirectory } from '../whole-cluster/harness.ts'

function nodeWith(outcome: ReadOutcome) {
  return { status: () => ({ appliedIndex: asLogIndex(5) }), readBarrier: async () => outcome }
}

/** The flood is noticed at 500 ms. */
function inFlood(t: Test, untilMs = 3_000, name = 'noted') {
  const file = join(temporaryDirectory(t), name)
  const writes = new AcknowledgedWrites(file, nodeWith({ kind: 'ready', index: asLogIndex(5) }))
  for (let now = 500; now <= untilMs; now += 500) {
    for (let count = 0; count < 100; count++) writes.note(5)
    writes.onResponse(writes.needsFile(now, 5))
  }
  return { file, writes }
}

t.test('an index is noted only while nginx confirms that it reads the file', async t => {
  const { file, writes } = inFlood(t)
  writes.expect(10)
  t.ok(writes.note(8))
  t.equal(readFileSync(file, 'utf8'), '000000000000010 000000000000010\n')
  writes.onResponse(false)
  t.notOk(writes.note(9))
})

t.test('nothing is noted while an nginx without batches may trust its copy', async t => {
  t.notOk(inFlood(t, 2_500).writes.note(6))
  const { writes } = inFlood(t)
  t.notOk(writes.needsFile(3_500, 5))
  for (let count = 0; count < 100; count++) writes.note(5)
  t.ok(writes.needsFile(4_000, 5))
  t.notOk(writes.note(6), 'nor in the next flood')
})

t.test('after the flood each copy needs the file until it has its index', async t => {
  const { writes } = inFlood(t)
  writes.note(9)
  t.ok(writes.needsFile(3_500, 8))
  t.notOk(writes.note(10))
  t.notOk(writes.needsFile(3_510, 9))
  t.ok(writes.needsFile(3_520, 5), 'that of another nginx')
})

t.test('the next agent takes the index over', async t => {
  const { file, writes } = inFlood(t)
  writes.note(9)
  const next = new AcknowledgedWrites(file, nodeWith({ kind: 'no-leader' }))
  next.needsFile(500, 5)
  await setImmediate()
  t.strictSame([next.needsFile(500, 8), next.needsFile(500, 9)], [true, false])
})

t.test('an index that the cluster has lost is lowered, but not below a later write', async t => {
  const { file, writes } = inFlood(t)
  for (let count = 0; count < 100; count++) writes.note(1_000)
  writes.needsFile(3_500, 5)
  t.ok(writes.note(7))
  await setImmediate()
  t.equal(readFileSync(file, 'utf8'), '000000000000007 000000000000007\n')
  t.notOk(writes.needsFile(4_000, 7))
})

t.test('without a file nginx goes on noting', async t => {
  t.notOk(inFlood(t, 3_000, 'missing/noted').writes.note(6))
})
