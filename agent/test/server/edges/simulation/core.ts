/**
 * The voters, as far as the feed sees them: one committed log, which each applies a little later. Raft itself is not here:
 * agent/test/raft/simulation checks that. Each voter runs the real `VoterFeed`.
 */
import { hash, type KeyObject } from 'node:crypto'
import { publicKeyText } from '../../../../src/lib/os/key-pairs.ts'
import { encodeConfiguration } from '../../../../src/raft/codec.ts'
import { FEATURE_LEVEL } from '../../../../src/raft/configuration.ts'
import { editLedger, type LedgerEdit, type LedgerLines } from '../../../../src/raft/ledger.ts'
import {
  asLogIndex,
  asNodeId,
  asTerm,
  type Entry,
  type SnapshotHeader,
  ZERO_POSITION,
} from '../../../../src/raft/types.ts'
import type { Applied } from '../../../../src/sdk/engine/state-machine.ts'
import { blockEnd } from '../../../../src/server/edges/feed/uplink.ts'
import type { TreeHost } from '../../../../src/server/edges/links/link-api.ts'
import { createTreeKey } from '../../../../src/server/edges/roster/keys.ts'
import { voterFeedEdit } from '../../../../src/server/edges/roster/voter-feeds.ts'
import type { LogTap } from '../../../../src/store/node/log-tap.ts'
import type { ProcessClock, Time } from './time.ts'

const PROOF_MS = 100

export interface Committed {
  readonly entry: Entry
  /** the state after it */
  readonly state: Applied
  /** true time */
  readonly at: number
}

export class Log {
  readonly committed: Committed[] = []
  term = 1
  onCommit: (index: number) => void = () => {}
  readonly #time: Time

  constructor(time: Time) {
    this.#time = time
  }

  get last(): number {
    return this.committed.length
  }

  stateAt(index: number): Applied {
    const empty = { configuration: new Uint8Array(0), chainHash: new Uint8Array(32) }
    return this.committed[index - 1]?.state ?? { ...ZERO_POSITION, ...empty }
  }

  /** @param isReadable false for a configuration that only the voters' release could read */
  append(kind: Entry['kind'], payload: Uint8Array, isReadable = kind === 'configuration'): void {
    const before = this.stateAt(this.last)
    const position = { index: asLogIndex(this.last + 1), term: asTerm(this.term) }
    const state = {
      ...position,
      configuration: isReadable ? payload : before.configuration,
      chainHash: hash('sha256', Buffer.concat([before.chainHash, payload]), 'buffer'),
    }
    this.committed.push({ entry: { ...position, kind, payload }, state, at: this.#time.now })
    this.onCommit(this.last)
  }

  /** The file of a snapshot is its state hash, repeated. */
  snapshotAt(index: number, bytes: number): { header: SnapshotHeader; file: Buffer } {
    const { configuration, chainHash, ...position } = this.stateAt(index)
    const file = Buffer.alloc(bytes, chainHash)
    const header = { position, configuration, id: `s${index}`, bytes, sha256: hash('sha256', file) }
    return { header, file }
  }
}

export class Voter {
  readonly key: KeyObject = createTreeKey()
  readonly host: TreeHost & { readonly address: string }
  applied = 0
  compacted = 0
  /** It hears no leader. */
  isCutOff = false
  /** Null: it does not run. */
  clock: ProcessClock | null = null
  provenAt: number | null = null
  onApplied: () => void = () => {}
  snapshot: ReturnType<Log['snapshotAt']> | null = null

  constructor(name: string) {
    this.host = { name, key: publicKeyText(this.key), address: `${name}:8187` }
  }
}

export class Core {
  readonly log: Log
  voters: readonly Voter[] = []
  leader: Voter | null = null
  /** From the commit to a follower's state machine. */
  lagMs = 50
  snapshotBytes = 600_000
  #ledger: LedgerLines = new Map()
  readonly #time: Time

  constructor(time: Time) {
    this.#time = time
    this.log = new Log(time)
    this.log.onCommit = index => this.#replicate(index, null)
    const prove = () => {
      time.after(PROOF_MS, prove)
      if (this.canCommit) this.#replicate(this.log.last, time.now)
    }
    prove()
  }

  get canCommit(): boolean {
    const up = this.voters.filter(isConnected)
    return this.leader !== null && up.includes(this.leader) && up.length * 2 > this.voters.length
  }

  elect(leader: Voter): void {
    this.leader = leader
    this.log.term++
    if (this.canCommit) this.log.append('no-op', new Uint8Array(0))
  }

  setVoters(voters: readonly Voter[]): void {
    this.voters = voters
    this.changeLedger(
      voters.map(({ host }) => voterFeedEdit({ ...host, name: asNodeId(host.name) }, 'disk')),
    )
  }

  changeLedger(edits: readonly LedgerEdit[]): void {
    this.#ledger = editLedger(this.#ledger, edits) as LedgerLines
    const member = { role: 'voter', incarnation: 'disk', address: 'a:1', raftBind: 'a:2' } as const
    const members = this.voters
      .map(({ host }) => ({ ...member, id: asNodeId(host.name), gateway: null }))
      .sort((a, b) => (a.id < b.id ? -1 : 1))
    const rest = { outgoing: [], featureLevel: FEATURE_LEVEL, ledger: this.#ledger }
    this.log.append('configuration', encodeConfiguration({ members, ...rest }))
  }

  tap(voter: Voter, clock: ProcessClock): LogTap {
    const { log } = this
    const hasSnapshot = (atLeast: number) =>
      (voter.snapshot?.header.position.index ?? -1) >= atLeast
    return {
      status: () => this.#statusOf(voter, clock),
      applied: () => log.stateAt(voter.applied),
      onApplied: listener => {
        voter.onApplied = listener
        return () => {}
      },
      compacted: () => voter.compacted,
      read: async (after, upTo, bytesMax) => {
        if (after < voter.compacted) return null
        const entries: Entry[] = []
        for (let bytes = 0; after + entries.length < upTo && bytes < bytesMax;) {
          const { entry } = log.committed[after + entries.length] as Committed
          entries.push(entry)
          bytes += entry.payload.length
        }
        return { after: log.stateAt(after), entries }
      },
      hasSnapshot,
      buildSnapshot: async () => {
        const built = log.snapshotAt(voter.applied, this.snapshotBytes)
        await new Promise<void>(resume => clock.after(300, resume))
        voter.snapshot = built
      },
      openSnapshot: async atLeast => {
        if (voter.snapshot === null || !hasSnapshot(atLeast)) return null
        const { header, file } = voter.snapshot
        const read = async (offset: number) => file.subarray(offset, blockEnd(offset, file.length))
        return { header, read, close: () => {} }
      },
    }
  }

  #statusOf(voter: Voter, clock: ProcessClock): ReturnType<LogTap['status']> {
    const leader = this.canCommit && isConnected(voter) ? this.leader : null
    const ageMs = voter.provenAt === null ? null : this.#time.now - voter.provenAt
    const link = { lastError: null, refused: false, stranger: false }
    return {
      role: leader === voter ? 'leader' : 'follower',
      leader: leader && asNodeId(leader.host.name),
      stalenessMs: ageMs === null ? null : Math.round(ageMs * clock.speed),
      links: this.voters
        .filter(other => other !== voter)
        .map(other => ({
          ...link,
          peer: asNodeId(other.host.name),
          connected: isConnected(other),
        })),
    }
  }

  /** @param provenAt nothing after `index` was committed at this time */
  #replicate(index: number, provenAt: number | null): void {
    for (const voter of this.voters.filter(isConnected)) {
      voter.clock?.after(voter === this.leader ? 0 : this.lagMs, () => {
        voter.provenAt = provenAt ?? voter.provenAt
        if (index <= voter.applied) return
        voter.applied = index
        voter.onApplied()
      })
    }
  }
}

function isConnected({ clock, isCutOff }: Voter): boolean {
  return clock !== null && !isCutOff
}
