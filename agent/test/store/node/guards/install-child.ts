/**
 * `install-child.ts <directory>`: a node has three committed and applied entries. A leader of a
 * later term sends a snapshot in which the second and third entry differ. Prints the `Result` as
 * JSON.
 */
import { readFileSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { until } from '../../../../../scripts/lib/until.ts'
import { encodeConfiguration } from '../../../../src/raft/codec.ts'
import { initialConfiguration } from '../../../../src/raft/configuration.ts'
import {
  asLogIndex,
  asNodeId,
  asTerm,
  type Entry,
  ZERO_POSITION,
} from '../../../../src/raft/types.ts'
import { KvStateMachine } from '../../../../src/store/engines/kv/kv-state-machine.ts'
import { SnapshotStore, type StoredSnapshot } from '../../../../src/store/log/snapshot-store.ts'
import { decodeEnvelope } from '../../../../src/store/node/envelope.ts'
import { Recorder } from '../../peers/harness.ts'
import type { MemoryNetwork } from '../../peers/memory-transport.ts'
import { contactOf, entriesOf, IDENTITY, NAMES, runScenario, SELF } from './scenario.ts'

const OTHER = { leader: asNodeId('c'), term: 2, value: 'new', prev: ZERO_POSITION }
const TERM = asTerm(OTHER.term)

const directory = process.argv[2] ?? ''
const end = await runScenario(async (network, fatal) =>
  bring(network, fatal, await snapshotIn(join(directory, 'theirs'))),
)
process.stdout.write(`${JSON.stringify(end)}\n`)

/** The snapshot as the leader of the other history would have built it. */
async function snapshotIn(directory: string): Promise<StoredSnapshot> {
  await mkdir(directory)
  const machine = new KvStateMachine({ file: join(directory, 'kv.sqlite') })
  await machine.open({ ...IDENTITY, nodeId: OTHER.leader, incarnation: 'c-1' })
  const configuration = encodeConfiguration(initialConfiguration(NAMES.map(contactOf)))
  await machine.apply(entriesOf(OTHER).map(committed), configuration)
  const store = new SnapshotStore({ directory: join(directory, 'snapshots'), retain: 1 })
  await store.open(null)
  const view = await machine.snapshot()
  const writeTo = (file: string) => view.writeTo(file)
  const stored = await store.build({ applied: view.applied, writeTo })
  view.release()
  await machine.close()
  return stored
}

function committed({ index, term, kind, payload }: Entry) {
  const command = kind === 'command' ? decodeEnvelope(payload).command : null
  return { position: { index, term }, command, timeMs: 0, idempotency: null }
}

/** Becomes leader in the later term, sends the file, and then the message to install it. */
async function bring(
  network: MemoryNetwork,
  fatal: readonly unknown[],
  { header, file }: StoredSnapshot,
): Promise<void> {
  const recorder = new Recorder()
  const transport = network.transport({ ...contactOf(OTHER.leader), incarnation: 'c-1' })
  await transport.start(recorder)
  const members = NAMES.map(name => ({ ...contactOf(name), incarnation: '' }))
  transport.setMembership({ members, mayBeStale: false })
  const envelope = { from: OTHER.leader, to: SELF, term: TERM }
  const prev = { index: asLogIndex(1), term: asTerm(1) }
  const commit = asLogIndex(1)
  transport.send([{ kind: 'append-entries', ...envelope, prev, entries: [], commit }])
  await until('the node follows', () => recorder.messages.length > 0)
  const chunk = { header, offset: 0, bytes: readFileSync(file) }
  const { kind } = await transport.sendChunk(SELF, chunk)
  if (kind !== 'complete') throw new Error(`the snapshot is ${kind}`)
  const before = recorder.messages.length
  transport.send([{ kind: 'install-snapshot', ...envelope, header }])
  const answered = () => fatal.length > 0 || recorder.messages.length > before
  await until('an answer', () => answered())
  await transport.close()
}
