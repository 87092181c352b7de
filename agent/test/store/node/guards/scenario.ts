/** A node with three committed and applied entries, and leaders that contradict them. */
import { join } from 'node:path'
import { until } from '../../../../../scripts/lib/until.ts'
import { SystemClock } from '../../../../src/lib/os/clock.ts'
import {
  asLogIndex,
  asNodeId,
  asTerm,
  type Entry,
  type LogPosition,
  type NodeId,
  ZERO_POSITION,
} from '../../../../src/raft/types.ts'
import { encodeCommand } from '../../../../src/store/api/kv/command.ts'
import { KvStateMachine } from '../../../../src/store/engines/kv/kv-state-machine.ts'
import { SegmentLogStore } from '../../../../src/store/log/segment-log-store.ts'
import { SnapshotStore } from '../../../../src/store/log/snapshot-store.ts'
import { encodeEnvelope } from '../../../../src/store/node/envelope.ts'
import { RaftNode } from '../../../../src/store/node/node.ts'
import { Recorder } from '../../peers/harness.ts'
import { MemoryNetwork } from '../../peers/memory-transport.ts'

export interface Result {
  /** Why the node stopped; null: it goes on. */
  readonly stopped: string | null
  /** Why the next start was refused; null: it was not. */
  readonly refused: string | null
  /** Terms of the entries on disk. */
  readonly terms: readonly number[]
  /** Value of the key that both histories write. */
  readonly value: string
}

export interface LeaderHistory {
  readonly leader: NodeId
  readonly term: number
  /** value that its entries write */
  readonly value: string
  readonly prev: LogPosition
}

export const NAMES = ['a', 'b', 'c'] as const
export const SELF = asNodeId('a')
const KEY = Buffer.from('k')
const LAST = asLogIndex(3)
export const IDENTITY = { clusterId: 'test', nodeId: SELF, incarnation: 'a-1' }
const silent = { info: () => {}, warn: () => {}, error: () => {} }

const directory = process.argv[2] ?? ''
const openLog = () => new SegmentLogStore({ directory: join(directory, 'log') })
const openMachine = () => new KvStateMachine({ file: join(directory, 'kv.sqlite') })

function nodeOn(network: MemoryNetwork, fatal: unknown[]) {
  return new RaftNode({
    identity: IDENTITY,
    addresses: contactOf('a'),
    initialMembers: NAMES.map(contactOf),
    log: openLog(),
    machine: openMachine(),
    snapshots: {
      store: new SnapshotStore({ directory: join(directory, 'snapshots'), retain: 1 }),
      enabled: false,
      intervalMs: 1_000,
      threshold: 1,
      trailing: 0,
    },
    transport: network.transport({ ...contactOf('a'), incarnation: 'a-1' }),
    clock: new SystemClock(),
    logger: silent,
    seed: 1,
    // The node never campaigns in this scenario.
    electionTimeoutMs: 600_000,
    heartbeatIntervalMs: 1_000,
    commitTimeoutMs: 1_000,
    checkIntervalMs: 0,
    onFatal: error => fatal.push(error),
  })
}

/** Starts the node and gives it three entries. Then `meet` sends it another history. Returns the result. */
export async function runScenario(
  meet: (network: MemoryNetwork, fatal: readonly unknown[]) => Promise<void>,
): Promise<Result> {
  const network = new MemoryNetwork()
  const fatal: unknown[] = []
  const node = nodeOn(network, fatal)
  await node.start()
  await leadWith(network, fatal, {
    leader: asNodeId('b'),
    term: 1,
    value: 'old',
    prev: ZERO_POSITION,
  })
  await until('everything is applied', () => node.status().appliedIndex === LAST)
  await meet(network, fatal)
  await until('an end', async () => fatal.length > 0 || (await isNew(node)))
  await node.stop()
  const stopped = fatal.length > 0 ? String(fatal[0]) : null
  return { stopped, refused: await startAgain(), ...(await onDisk()) }
}

/** Sends the whole history as committed, and waits until the node has confirmed it or stopped. */
export async function leadWith(
  network: MemoryNetwork,
  fatal: readonly unknown[],
  its: LeaderHistory,
): Promise<void> {
  const { leader, term, prev } = its
  const recorder = new Recorder()
  const transport = network.transport({ ...contactOf(leader), incarnation: `${leader}-1` })
  await transport.start(recorder)
  const members = NAMES.map(name => ({ ...contactOf(name), incarnation: '' }))
  transport.setMembership({ members, mayBeStale: false })
  const envelope = { from: leader, to: SELF, term: asTerm(term) }
  const entries = entriesOf(its)
  transport.send([{ kind: 'append-entries', ...envelope, prev, entries, commit: LAST }])
  const answered = () =>
    recorder.messages.some(each => each.kind === 'append-entries-reply' && each.term === term)
  await until('an answer', () => fatal.length > 0 || answered())
  await transport.close()
}

/** The first entry is a no-op, the others write. */
export function entriesOf({ term, value, prev }: LeaderHistory): Entry[] {
  const pairs = [{ key: KEY, value: Buffer.from(value) }]
  const command = encodeCommand({ kind: 'set', pairs })
  const payload = encodeEnvelope({ timeMs: 0, idempotency: null, command })
  const noOp = { kind: 'no-op', payload: new Uint8Array(0) } as const
  return Array.from({ length: LAST - prev.index }, (_, at) => {
    const index = asLogIndex(prev.index + at + 1)
    const content = index === 1 ? noOp : ({ kind: 'command', payload } as const)
    return { index, term: asTerm(term), ...content }
  })
}

async function isNew(node: ReturnType<typeof nodeOn>): Promise<boolean> {
  const answer = await node.query({ kind: 'get', key: KEY })
  return textOf(answer) === 'new'
}

/** Starts the node again. Returns the error; null: none. */
async function startAgain(): Promise<string | null> {
  const node = nodeOn(new MemoryNetwork(), [])
  try {
    await node.start()
    return null
  } catch (error) {
    return String(error)
  } finally {
    await node.stop()
  }
}

async function onDisk(): Promise<Pick<Result, 'terms' | 'value'>> {
  const log = openLog()
  const { base, last } = await log.open(IDENTITY)
  const first = asLogIndex(base.index + 1)
  const entries =
    base.index < last.index ? await log.read(first, last.index, Number.MAX_SAFE_INTEGER) : []
  await log.close()
  const machine = openMachine()
  await machine.open(IDENTITY)
  const value = textOf(await machine.query({ kind: 'get', key: KEY }))
  await machine.close()
  return { terms: entries.map(({ term }) => term), value }
}

function textOf(answer: Awaited<ReturnType<KvStateMachine['query']>>): string {
  return answer.kind === 'get' ? Buffer.from(answer.row?.value ?? '').toString() : ''
}

export function contactOf(name: string) {
  return { id: asNodeId(name), address: `${name}:1`, raftBind: `${name}:2`, gateway: null }
}
