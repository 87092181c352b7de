import { cpSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { Histogram } from '../../../src/lib/pure/histogram.ts'
import { decodeConfiguration, encodeConfiguration } from '../../../src/raft/codec.ts'
import { initialConfiguration } from '../../../src/raft/configuration.ts'
import { asLogIndex, asNodeId, asTerm, type Entry } from '../../../src/raft/types.ts'
import { encodeWatched } from '../../../src/store/engines/sql/command.ts'
import { SqlStateMachine } from '../../../src/store/engines/sql/sql-state-machine.ts'
import { Applier } from '../../../src/store/node/applier.ts'
import { encodeEnvelope } from '../../../src/store/node/envelope.ts'
import { Stopwatch } from '../../../src/store/node/metrics.ts'
import { IDENTITY } from '../engines/entries.ts'

type Content = Pick<Entry, 'kind' | 'payload'>

function membership(name: string): Content {
  const member = { id: asNodeId(name), address: 'host:1', raftBind: 'host:2', gateway: null }
  return { kind: 'configuration', payload: encodeConfiguration(initialConfiguration([member])) }
}

function write(sql: string, foreignKeys: boolean): Content {
  const statements = [{ sql, params: [] }]
  const command = encodeWatched({ statements, transaction: true, isDecided: true, foreignKeys })
  return { kind: 'command', payload: encodeEnvelope({ timeMs: 1, idempotency: null, command }) }
}

t.test('a commit in the middle of a batch stores the membership of its position', async t => {
  const log = [
    membership('n1'),
    write('CREATE TABLE a(id)', true),
    membership('n2'),
    // A command without foreign keys commits at once.
    write('CREATE TABLE b(id)', false),
    write('CREATE TABLE c(id)', true),
    membership('n3'),
  ]
  const entries = log.map((each, at) => ({ ...each, index: asLogIndex(at + 1), term: asTerm(1) }))
  const directory = t.testdir({ running: {} })
  const running = join(directory, 'running')
  const crashed = join(directory, 'crashed')
  const machine = new SqlStateMachine({ directory: running })
  await machine.open(IDENTITY)
  await new Promise<void>((resolve, reject) => {
    const applier = new Applier(
      { read: async () => entries },
      machine,
      {
        onApplied: () => {
          if (machine.applied().index < entries.length) return
          // What a killed process leaves.
          cpSync(running, crashed, { recursive: true })
          resolve()
        },
        onError: reject,
        reach: () => {},
      },
      new Stopwatch(() => 0, new Histogram()),
    )
    applier.submit({ kind: 'apply', from: asLogIndex(1), upTo: asLogIndex(log.length), entries })
    applier.applyQueued()
  })
  await machine.close()
  const restarted = new SqlStateMachine({ directory: crashed })
  const { index, configuration } = await restarted.open(IDENTITY)
  await restarted.close()
  t.equal(index, 4)
  t.equal(decodeConfiguration(configuration).members[0]?.id, 'n2')
})
