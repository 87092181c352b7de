/** The commit that starts a WAL fsyncs its header. On the event loop of a leader, that could last longer than an election timeout. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import Database from 'better-sqlite3'
import t from 'tap'
import { KvStateMachine } from '../../../../src/store/engines/kv/kv-state-machine.ts'
import { CheckpointSteps } from '../../../../src/store/engines/sqlite/checkpoint-steps.ts'
import { configureWriter } from '../../../../src/store/engines/sqlite/database.ts'
import { IDENTITY } from '../entries.ts'

/** Its salt changes whenever the WAL starts over. */
const headerOf = file => readFileSync(`${file}-wal`).subarray(0, 32).toString('hex')

async function opened(t) {
  const file = join(t.testdir(), 'kv.db')
  const machine = new KvStateMachine({ file })
  await machine.open(IDENTITY)
  const writer = new Database(file)
  configureWriter(writer, 1024)
  const commit = () => writer.exec('UPDATE _raft SET time_ms = time_ms + 1')
  const close = async () => {
    writer.close()
    await machine.close()
  }
  return { file, commit, close }
}

t.test('the first commit after the start does not start the WAL', async t => {
  const { file, commit, close } = await opened(t)
  const before = headerOf(file)
  commit()
  t.equal(headerOf(file), before)
  await close()
})

t.test('a commit during a checkpoint does not start the WAL', async t => {
  const { file, commit, close } = await opened(t)
  const steps = new CheckpointSteps({ file, busyMs: 0, walKeptBytes: 2 ** 20 })
  commit()
  const before = headerOf(file)
  for (let pass = 0; pass < 2; pass++) {
    steps.answerTo('pin')
    steps.answerTo('copy')
    commit()
    t.equal(headerOf(file), before)
  }
  t.hasStrict(steps.answerTo('restart'), { complete: true })
  const after = headerOf(file)
  t.not(after, before)
  commit()
  t.equal(headerOf(file), after)
  steps.answerTo('close')
  await close()
})
