import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { AcknowledgedWrites } from '../../src/platform/acknowledged-writes.ts'
import { temporaryDirectory } from '../cluster/harness.ts'

function inFlood(t: Test, name = 'noted') {
  const file = join(temporaryDirectory(t), name)
  const writes = new AcknowledgedWrites(file, () => 5)
  writes.onResponse(false, { index: 5 })
  for (let count = 0; count < 50; count++) writes.note(5)
  return { file, writes, isNeeded: writes.needsFile(250) }
}

t.test('an index is noted only while nginx confirms that it reads the file', async t => {
  const { file, writes, isNeeded } = inFlood(t)
  t.ok(isNeeded)
  t.notOk(writes.note(6), 'before its response')
  writes.onResponse(true, { index: 6 })
  t.notOk(writes.note(7), 'scripts of 1.1.0')
  writes.onResponse(true, { index: 7, noted: true })
  writes.expect(10)
  t.ok(writes.note(8))
  t.equal(readFileSync(file, 'utf8'), '10 10\n')
  writes.onResponse(true, null)
  t.notOk(writes.note(9), 'after a batch that failed')
})

t.test('after the flood the file stays until the copy has its index', async t => {
  const { file, writes } = inFlood(t)
  writes.onResponse(true, { index: 5, noted: true })
  writes.note(9)
  t.ok(writes.needsFile(500))
  t.notOk(writes.note(10))
  writes.onResponse(true, { index: 9, noted: true })
  t.notOk(writes.needsFile(510))
  t.ok(existsSync(file))
  writes.onResponse(false, { index: 9 })
  t.notOk(existsSync(file))
})

t.test('the file of an earlier agent stays until nginx has taken its index', async t => {
  const file = join(temporaryDirectory(t), 'noted')
  writeFileSync(file, '9 9\n')
  const writes = new AcknowledgedWrites(file, () => 5)
  for (let count = 0; count < 50; count++) writes.note(5)
  t.notOk(writes.needsFile(250))
  writes.onResponse(false, null)
  t.equal(readFileSync(file, 'utf8'), '9 9\n')
  writes.onResponse(false, { index: 5 })
  t.notOk(existsSync(file))
})

t.test('without a file nginx goes on noting', async t => {
  t.notOk(inFlood(t, 'missing/noted').isNeeded)
})
