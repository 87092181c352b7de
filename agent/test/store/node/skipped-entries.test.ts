import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { failedEntryOf } from '../../../src/sdk/engine/state-machine.ts'
import { MemoryMachineAdapter } from '../../../src/store/engines/attached/memory-machine-adapter.ts'
import { SegmentLogStore } from '../../../src/store/log/segment-log-store.ts'
import { fillOldLog } from './old-log.ts'
import { SINGLE_NODE, startSingleNode } from './single-node.ts'

/** A state machine that joins all commands, and fails at "bad". */
function adapter(): MemoryMachineAdapter {
  let text = ''
  const author = {
    name: 'text',
    apply(command: Uint8Array) {
      const word = Buffer.from(command).toString()
      if (word === 'bad') throw new Error('this command fails everywhere')
      text += word
      return new Uint8Array(0)
    },
    query: () => Buffer.from(text),
    snapshot: () => Buffer.from(text),
    restore(state: Uint8Array) {
      text = Buffer.from(state).toString()
    },
  }
  return new MemoryMachineAdapter(author, { directory: null })
}

t.test('a write that fails on every node can be skipped', async t => {
  const directory = t.testdir()
  const errors: unknown[] = []
  const start = async (skippedEntries: readonly number[]) => {
    const machine = adapter()
    const onFatal = (error: unknown) => errors.push(error)
    const node = await startSingleNode({ directory, machine, skippedEntries, onFatal })
    return { node, machine }
  }

  // Below feature level 7, a command that throws stops the node.
  const members = [{ ...SINGLE_NODE, role: 'voter' as const }]
  const configuration = { members, outgoing: [], featureLevel: 6 }
  await fillOldLog(new SegmentLogStore({ directory }), SINGLE_NODE, configuration, ['a', 'bad'])
  const first = await start([])
  await until('the node has stopped', () => errors.length === 1)
  const index = failedEntryOf(errors[0])
  t.type(index, 'number')
  await first.node.stop()

  const again = await start([])
  await until('it stops again', () => errors.length === 2)
  t.equal(failedEntryOf(errors[1]), index)
  await again.node.stop()

  const { node, machine } = await start([Number(index)])
  t.teardown(() => node.stop())
  await until('the node is ready', () => node.status().ready)
  t.match(await node.propose(Buffer.from('b')), { kind: 'applied' })
  t.equal(Buffer.from(machine.query(new Uint8Array(0)).value).toString(), 'ab')
})
