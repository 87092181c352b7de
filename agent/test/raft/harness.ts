import { assert } from '../../src/lib/pure/assert.ts'
import { decodeConfiguration, encodeConfiguration } from '../../src/raft/codec.ts'
import {
  type Configuration,
  initialConfiguration,
  type MembershipChange,
} from '../../src/raft/configuration.ts'
import type { Effect, Input, Persist } from '../../src/raft/inputs-and-effects.ts'
import type { Message } from '../../src/raft/messages.ts'
import { Raft } from '../../src/raft/raft.ts'
import { DEFAULT_LIMITS, type RaftOptions } from '../../src/raft/state.ts'
import {
  asLogIndex,
  asNodeId,
  asTerm,
  type Entry,
  type NodeId,
  type SnapshotHeader,
  ZERO_POSITION,
} from '../../src/raft/types.ts'
import { DurableImage, lastConfiguration } from './durable-image.ts'
import { bytes, entriesOf } from './entries.ts'
import { voteReply } from './messages.ts'
import { show, showEntry, showMessage } from './show.ts'

/** E: the election timeout is between E and 2E ticks. */
export const ELECTION_TICKS = 10
export const HEARTBEAT_TICKS = 2

/** State of a node at the start of a test. */
export interface Start {
  /** the term of each entry, as the paper draws logs */
  readonly log?: readonly number[]
  /** default: the term of the last entry */
  readonly term?: number
  readonly vote?: string
  readonly commit?: number
  readonly applied?: number
  /** the configuration in force at `applied`; default: all nodes vote */
  readonly configuration?: Configuration
}

type Load = Extract<Effect, { kind: 'load' }>
type Install = Extract<Effect, { kind: 'install-snapshot' }>

/** The contents of each snapshot: the entries that its state machine had applied. */
const SNAPSHOTS = new WeakMap<SnapshotHeader, readonly Entry[]>()

/** A snapshot of a state machine that has applied `entries`. */
export function snapshotOf(
  entries: readonly Entry[],
  configuration: Configuration,
): SnapshotHeader {
  const { index, term } = entries.at(-1) ?? ZERO_POSITION
  const header = {
    position: { index, term },
    configuration: encodeConfiguration(configuration),
    id: `snapshot-${index}`,
    bytes: entries.length,
    sha256: '0'.repeat(64),
  }
  SNAPSHOTS.set(header, [...entries])
  return header
}

export type Limits = Partial<Omit<RaftOptions, 'id'>>

/**
 * One node: the real core, a disk that completes writes when the test calls `fsync`, and a state
 * machine that applies entries at once. Its methods return the effects as lines of text (see show.ts).
 */
export class Member {
  readonly options: RaftOptions
  readonly image: DurableImage
  /** writes that are not durable yet, oldest first */
  writes: Persist[] = []
  /** sent messages that the test has not taken yet */
  sent: Message[] = []
  /** effects `load` that are not answered yet */
  loads: Load[] = []
  /** effects `install-snapshot` that are not answered yet */
  installs: Install[] = []
  /** peers of the effects `send-snapshot` */
  snapshotRequests: NodeId[] = []
  /** the entries in the state machine, which survive a crash */
  readonly applied: Entry[]
  raft: Raft
  readonly #first: Configuration
  /** the configuration at the last applied entry */
  #configuration: Configuration
  #boot = 0
  /** the core has reported the effect `old-copy`, which survives a crash */
  #isOldCopy = false

  /** @param first the configuration in force before the log contains one */
  constructor(options: RaftOptions, first: Configuration, start: Start) {
    const { log = [], term, vote, commit = 0, applied = commit, configuration = first } = start
    this.options = options
    this.#first = first
    this.#configuration = configuration
    const entries = entriesOf(log)
    this.image = new DurableImage(
      {
        term: asTerm(term ?? log.at(-1) ?? 0),
        vote: vote === undefined ? null : asNodeId(vote),
        commit: asLogIndex(commit),
      },
      entries,
    )
    this.applied = entries.slice(0, applied)
    this.raft = this.#start()
  }

  /** Includes the effects of the applies that follow. */
  step(input: Input): string[] {
    const effects = this.raft.step(input)
    return [...show(effects), ...effects.flatMap(effect => this.#carryOut(effect))]
  }

  receive(message: Message): string[] {
    return this.step({ kind: 'receive', message })
  }

  tick(times = 1): string[] {
    const lines: string[] = []
    for (let i = 0; i < times; i++) lines.push(...this.step({ kind: 'tick' }))
    return lines
  }

  propose(...texts: string[]): string[] {
    const proposals = texts.map((text, id) => ({ id, payload: bytes(text) }))
    return this.step({ kind: 'propose', proposals })
  }

  read(...ids: number[]): string[] {
    return this.step({ kind: 'read', ids })
  }

  change(change: MembershipChange, id = 0): string[] {
    return this.step({ kind: 'change', id, change })
  }

  /** Compacts the log up to `index`, which must be applied. */
  compact(index: number): string[] {
    const entry = this.applied[index - 1]
    assert(entry !== undefined, 'only what is applied is compacted')
    const base = { index: entry.index, term: entry.term }
    const lines = this.step({ kind: 'compacted', base })
    this.image.compact(base)
    return lines
  }

  /** A snapshot of the state machine as it is now. */
  snapshot(): SnapshotHeader {
    return snapshotOf(this.applied, this.#configuration)
  }

  /** Completes the oldest install, then sends the messages that waited for it. */
  install(): string[] {
    const install = this.installs.shift()
    assert(install !== undefined, 'a snapshot waits to be installed')
    const { position, configuration } = install.header
    const held = SNAPSHOTS.get(install.header)
    assert(held !== undefined, 'a snapshot has contents')
    this.applied.splice(0, this.applied.length, ...held)
    this.image.reset(position)
    this.#configuration = decodeConfiguration(configuration)
    const lines = this.step({
      kind: 'snapshot-installed',
      position,
      configuration: this.#configuration,
    })
    this.sent.push(...install.whenInstalled)
    return [...lines, ...install.whenInstalled.map(showMessage)]
  }

  transfer(to: string | null): string[] {
    return this.step({ kind: 'transfer', to: to === null ? null : asNodeId(to) })
  }

  /** Id of the newest round of reads. */
  get roundId(): number {
    return this.raft.state.reads.lastRoundId
  }

  /** Makes the oldest `count` writes durable, all by default, and sends the messages that waited for them. */
  fsync(count = Number.POSITIVE_INFINITY): string[] {
    const lines: string[] = []
    for (let i = 0; i < count; i++) {
      const write = this.writes.shift()
      if (write === undefined) break
      this.image.write(write)
      this.sent.push(...write.whenDurable)
      lines.push(...write.whenDurable.map(showMessage))
      lines.push(...this.step({ kind: 'persisted', receipt: write.receipt }))
    }
    return lines
  }

  /** Answers the oldest `load` from the disk. */
  load(): string[] {
    const load = this.loads.shift()
    assert(load !== undefined, 'a load waits for its answer')
    const entries = this.image.slice(load.from, load.upTo, load.bytesMax)
    return this.step({ kind: 'loaded', to: load.to, term: load.term, entries })
  }

  /** Restarts the node: it loses everything that is not durable. */
  restart(): void {
    this.writes = []
    this.sent = []
    this.loads = []
    this.installs = []
    this.snapshotRequests = []
    this.raft = this.#start()
  }

  /** Restarts with a state machine that has only the first `left` entries. Log and vote are complete. */
  loseMachine(left = 0): void {
    this.applied.length = left
    this.#configuration = lastConfiguration(this.applied) ?? this.#first
    this.restart()
  }

  /** Ticks until the node asks for pre-votes. Returns the effects of that tick. */
  tickUntilCampaign(): string[] {
    for (let i = 0; i < 2 * ELECTION_TICKS; i++) {
      const lines = this.tick()
      if (lines.length > 0) return lines
    }
    throw new Error(`${this.options.id} does not campaign`)
  }

  log(): string {
    return this.image.entries.map(showEntry).join(' ')
  }

  #start(): Raft {
    const seed = this.options.seed + 1000 * this.#boot++
    const applied = this.applied.at(-1) ?? ZERO_POSITION
    const recovered = this.image.recovered(applied, this.#configuration)
    return new Raft({ ...this.options, seed }, { ...recovered, isOldCopy: this.#isOldCopy })
  }

  #carryOut(effect: Effect): string[] {
    if (effect.kind === 'send') this.sent.push(effect.message)
    if (effect.kind === 'persist') this.writes.push(effect)
    if (effect.kind === 'load') this.loads.push(effect)
    if (effect.kind === 'install-snapshot') this.installs.push(effect)
    if (effect.kind === 'send-snapshot') this.snapshotRequests.push(effect.to)
    if (effect.kind === 'old-copy') this.#isOldCopy = true
    if (effect.kind !== 'apply') return []
    const entries = effect.entries ?? this.image.slice(effect.from, effect.upTo)
    for (const entry of entries) {
      assert(entry.index === this.applied.length + 1, 'entries are applied once, in order')
      assert(this.image.holds(entry), 'only durable entries are applied')
      this.applied.push(entry)
    }
    const last = entries.at(-1)
    assert(last?.index === effect.upTo, 'all requested entries are applied')
    const configuration = lastConfiguration(entries)
    if (configuration !== null) this.#configuration = configuration
    return this.step({ kind: 'applied', position: last, configuration })
  }
}

/** A configuration in which all these nodes vote. */
export function configurationOf(names: readonly string[]): Configuration {
  return initialConfiguration(
    names.map(name => ({ id: asNodeId(name), address: '', raftBind: `${name}:1`, gateway: null })),
  )
}

export function optionsOf(id: string, limits: Limits): RaftOptions {
  return {
    ...DEFAULT_LIMITS,
    electionTicks: ELECTION_TICKS,
    heartbeatTicks: HEARTBEAT_TICKS,
    ...limits,
    seed: 7919 * (limits.seed ?? 0) + id.charCodeAt(0),
    id: asNodeId(id),
    incarnation: `i-${id}`,
    isInitialMember: limits.isInitialMember ?? true,
  }
}

/** Node `a` among the voters a, b, c. The test itself writes the messages of b and c. */
export function follower(start: Start = {}, limits: Limits = {}, voters = ['a', 'b', 'c']): Member {
  return new Member(optionsOf('a', limits), configurationOf(voters), start)
}

/** `follower` after it has won the pre-votes and has sent vote requests in its own term. */
export function candidate(
  start: Start = {},
  limits: Limits = {},
  voters = ['a', 'b', 'c'],
): Member {
  const node = follower(start, limits, voters)
  node.tickUntilCampaign()
  const term = node.raft.state.term + 1
  for (const from of voters.slice(1)) {
    if (node.raft.state.term < term) node.receive(voteReply({ from, term, preVote: true }))
  }
  node.fsync()
  return node
}

/** `follower` after it has won the election. Its no-op is durable and sent, but not acknowledged. */
export function leader(start: Start = {}, limits: Limits = {}, voters = ['a', 'b', 'c']): Member {
  const node = candidate(start, limits, voters)
  const { term } = node.raft.state
  for (const from of voters.slice(1)) {
    if (node.raft.state.role.kind !== 'leader') node.receive(voteReply({ from, term }))
  }
  node.fsync()
  node.sent = []
  return node
}
