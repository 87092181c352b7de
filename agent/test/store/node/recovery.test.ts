import t from 'tap'
import { UnreadableFile } from '../../../src/lib/os/files.ts'
import {
  asLogIndex,
  asNodeId,
  asTerm,
  type LogPosition,
  type SnapshotHeader,
  ZERO_POSITION,
} from '../../../src/raft/types.ts'
import type { LogState } from '../../../src/store/log/log-store.ts'
import { MemoryLogStore } from '../../../src/store/log/memory-log-store.ts'
import type { NodeOptions } from '../../../src/store/node/node-options.ts'
import {
  cannotStart,
  decideRecovery,
  recoverStorage,
  type StoredState,
} from '../../../src/store/node/recovery.ts'

const position = (index: number, term: number): LogPosition => ({
  index: asLogIndex(index),
  term: asTerm(term),
})

const snapshot = (index: number, term: number): SnapshotHeader => ({
  position: position(index, term),
  configuration: new Uint8Array(0),
  id: `${index}-${term}`,
  bytes: 1,
  sha256: '',
})

/** Entries 101–110 of term 3 and 111–120 of term 5, after the base (100, term 2). Committed up to 105. */
const LOG: LogState = {
  base: position(100, 2),
  last: position(120, 5),
  termStarts: [
    { first: asLogIndex(101), term: asTerm(3) },
    { first: asLogIndex(111), term: asTerm(5) },
  ],
  hardState: { term: asTerm(6), vote: asNodeId('node0'), commit: asLogIndex(105) },
  marker: null,
}

const WHOLE: LogState = {
  ...LOG,
  base: ZERO_POSITION,
  termStarts: [{ first: asLogIndex(1), term: asTerm(2) }, ...LOG.termStarts],
}

function found(
  parts: Partial<Omit<StoredState, 'log'>> & { log?: Partial<LogState> },
): StoredState {
  const { log, ...rest } = parts
  return {
    applied: position(107, 3),
    stored: null,
    hasMarkedFile: false,
    ...rest,
    log: { ...LOG, ...log },
  }
}

const hardState = (term: number, commit: number) => ({
  ...LOG.hardState,
  term: asTerm(term),
  commit: asLogIndex(commit),
})

/** Name of the case, what the disks hold, and the decision. */
const ROWS: readonly (readonly [string, StoredState, object])[] = [
  [
    'everything fits: commit is raised to the last applied entry',
    found({}),
    { kind: 'start', commit: 107 },
  ],
  [
    'the state machine is behind the commit index',
    found({ applied: position(101, 3) }),
    { kind: 'start', commit: 105 },
  ],
  [
    'the state machine ends exactly at the base',
    found({ applied: position(100, 2) }),
    { kind: 'start', commit: 105 },
  ],
  [
    'the state machine ends exactly at the end of the log',
    found({ applied: position(120, 5) }),
    { kind: 'start', commit: 120 },
  ],
  [
    'a new node',
    found({
      applied: ZERO_POSITION,
      log: { base: ZERO_POSITION, last: ZERO_POSITION, termStarts: [], hardState: hardState(0, 0) },
    }),
    { kind: 'start', commit: 0 },
  ],
  [
    'the state machine is empty and the log complete',
    found({ applied: ZERO_POSITION, log: WHOLE }),
    { kind: 'start', commit: 105 },
  ],
  [
    'interrupted install, snapshot in the state machine: only the log has to follow',
    found({ applied: position(150, 6), hasMarkedFile: true, log: { marker: snapshot(150, 6) } }),
    { kind: 'finish-install', next: 'reset', header: { id: '150-6' } },
  ],
  [
    'interrupted install, snapshot in the state machine, its file already renamed',
    found({ applied: position(150, 6), log: { marker: snapshot(150, 6) } }),
    { kind: 'finish-install', next: 'reset' },
  ],
  [
    'interrupted install, old state machine, file there',
    found({ hasMarkedFile: true, log: { marker: snapshot(150, 6) } }),
    { kind: 'finish-install', next: 'restore' },
  ],
  [
    'interrupted install, state machine at the same index in another term',
    found({ applied: position(150, 5), hasMarkedFile: true, log: { marker: snapshot(150, 6) } }),
    { kind: 'finish-install', next: 'restore' },
  ],
  [
    'interrupted install, old state machine, file missing',
    found({ log: { marker: snapshot(150, 6) } }),
    { kind: 'refuse', why: /snapshot at entry 150 was interrupted/ },
  ],
  [
    'the saved term is older than the log',
    found({ log: { hardState: hardState(4, 105) } }),
    { kind: 'refuse', why: /term 4 was saved, but the log ends in term 5/ },
  ],
  [
    'the saved term is older than the state machine',
    found({ applied: position(107, 7) }),
    { kind: 'refuse', why: /the state machine in term 7/ },
  ],
  [
    'the commit index is after the end of the log',
    found({ log: { hardState: hardState(6, 121) } }),
    { kind: 'refuse', why: /up to 121 were committed, but the log ends at 120/ },
  ],
  [
    'the state machine is ahead of the log',
    found({ applied: position(121, 5), stored: snapshot(110, 3) }),
    { kind: 'refuse', why: /state machine holds entry 121, but the log ends at 120/ },
  ],
  [
    'the state machine ends before the log begins, a stored snapshot is in the log',
    found({ applied: position(99, 2), stored: snapshot(110, 3) }),
    { kind: 'restore', header: { id: '110-3' } },
  ],
  [
    'the same, with a snapshot exactly at the base',
    found({ applied: ZERO_POSITION, stored: snapshot(100, 2) }),
    { kind: 'restore' },
  ],
  [
    'the same, with a snapshot above the commit index: it contains only committed entries',
    found({ applied: ZERO_POSITION, stored: snapshot(120, 5) }),
    { kind: 'restore' },
  ],
  [
    'the state machine ends before the log begins, no snapshot',
    found({ applied: position(99, 2) }),
    { kind: 'fetch' },
  ],
  [
    'the same, with a snapshot that also ends before the log begins',
    found({ applied: ZERO_POSITION, stored: snapshot(99, 2) }),
    { kind: 'fetch' },
  ],
  [
    'the same, with a snapshot beyond the end of the log',
    found({ applied: ZERO_POSITION, stored: snapshot(121, 5) }),
    { kind: 'fetch' },
  ],
  [
    'the same, with a snapshot of another term',
    found({ applied: ZERO_POSITION, stored: snapshot(110, 5) }),
    { kind: 'fetch' },
  ],
  [
    'the state machine has another term at its last entry',
    found({ applied: position(107, 2) }),
    { kind: 'refuse', why: /entry 107 has term 2 in the state machine and term 3 in the log/ },
  ],
  [
    'the state machine has another term at the base',
    found({ applied: position(100, 1) }),
    { kind: 'refuse', why: /entry 100 has term 1 in the state machine and term 2 in the log/ },
  ],
]

for (const [story, each, decision] of ROWS) {
  t.test(`${story}: ${JSON.stringify(decision)}`, async t => {
    t.match(decideRecovery(each), decision)
  })
}

t.test('the error says what to do', async t => {
  t.match(cannotStart('the log ends at 7'), {
    name: 'UnusableData',
    reason: 'lost',
    message: /^the log ends at 7\. No file was changed\. .* delete it and let the node join/,
  })
})

t.test(
  'a state machine whose file the disk cannot read counts as damaged, so it is repaired',
  async t => {
    const file = '/data/kv.sqlite'
    const cause = new Error('EIO: i/o error, read')
    const options = {
      identity: { clusterId: 'c', nodeId: asNodeId('node0'), incarnation: 'i' },
      log: new MemoryLogStore(),
      snapshots: { store: { open: async () => {}, newest: () => null } },
      machine: { open: () => Promise.reject(new UnreadableFile(file, cause)) },
      neverMetPeers: false,
    } as unknown as NodeOptions<never, unknown>
    await t.rejects(recoverStorage(options), { name: 'MachineDamaged', file, cause })
  },
)
