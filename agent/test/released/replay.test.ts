// runs: own-process

/**
 * How a stored batch replays is a stored format: see agent/docs/internals/formats.md. 1.5.0 has made all values in
 * 1.5.0/replay/stored.json, so they never change. `calls` shows each batch's commands, with their idempotency keys.
 */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { replaceClocksAndRandomness } from '../../src/machines/process/memory/determinism.ts'
import { decodeBatch } from '../../src/machines/process/memory/formats.ts'
import { Replica } from '../../src/machines/process/memory/replica.ts'
import { defineMachine } from '../../src/sdk/machine/author.ts'
import { REPLAYED } from './1.5.0/replay/module.ts'

const stored = JSON.parse(
  readFileSync(join(import.meta.dirname, '1.5.0/replay/stored.json'), 'utf8'),
)
const bytesOf = (base64: string) => new Uint8Array(Buffer.from(base64, 'base64'))

replaceClocksAndRandomness()

function newReplica(): Replica {
  const machine = defineMachine(REPLAYED)
  return new Replica({ machine, samples: [], plainRoutes: null, app: null, dispose() {} })
}

function checkReplay(t: Test, replica: Replica): void {
  for (const { calls, bytes, stateHash } of stored.batches.slice(replica.sequence)) {
    t.equal(replica.replay(decodeBatch(bytesOf(bytes))), null, `the results of ${calls}`)
    t.equal(replica.snapshot().hash, stateHash, 'the hash of the state, as in a mark')
  }
  const state = replica.instance.machine.query(bytesOf(stored.query))
  t.strictSame(JSON.parse(Buffer.from(state).toString()), stored.state)
}

t.test('batches of 1.5.0 give the same results and the same state', async t => {
  checkReplay(t, newReplica())
})

t.test('they do so after a snapshot of 1.5.0, which has results for idempotency keys', async t => {
  const replica = newReplica()
  replica.restore(stored.snapshot.record, bytesOf(stored.snapshot.bytes))
  checkReplay(t, replica)
})
