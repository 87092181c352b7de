import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { AcknowledgedWrites } from '../../src/platform/acknowledged-writes.ts'
import { temporaryDirectory } from '../cluster/harness.ts'

/** The flood is noticed at 500 ms. */
function inFlood(t: Test, untilMs = 3_000, name = 'noted') {
  const file = join(temporaryDirectory(t), name)
  const writes = new AcknowledgedWrites(file, 'h 1', () => 5)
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
  t.equal(readFileSync(file, 'utf8'), '10 10 h%201\n')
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

t.test('the next agent takes the index over, unless it has another history', async t => {
  const { file, writes } = inFlood(t)
  writes.note(9)
  const next = new AcknowledgedWrites(file, 'h 1', () => 5)
  t.strictSame([next.needsFile(0, 8), next.needsFile(0, 9)], [true, false])
  t.notOk(new AcknowledgedWrites(file, 'h 2', () => 5).needsFile(0, 5))
  t.notOk(existsSync(file))
})

t.test('without a file nginx goes on noting', async t => {
  t.notOk(inFlood(t, 3_000, 'missing/noted').writes.note(6))
})
