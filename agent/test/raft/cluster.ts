import { assert } from '../../src/lib/pure/assert.ts'
import { EMPTY_CONFIGURATION, type MembershipChange } from '../../src/raft/configuration.ts'
import type { Message } from '../../src/raft/messages.ts'
import { asNodeId } from '../../src/raft/types.ts'
import {
  configurationOf,
  ELECTION_TICKS,
  type Limits,
  Member,
  optionsOf,
  type Start,
} from './harness.ts'
import { showConfiguration, showMessage } from './show.ts'

/** Several nodes. The test decides which messages are delivered, dropped or delayed. */
export class Cluster {
  readonly nodes = new Map<string, Member>()
  /** messages under way, oldest first */
  wire: Message[] = []
  readonly #down = new Set<string>()
  readonly #cut = new Set<string>()
  readonly #slow = new Set<string>()

  /** @param voters default: all nodes; the others have not joined yet */
  constructor(
    starts: Readonly<Record<string, Start>>,
    limits: Limits = {},
    voters: readonly string[] = Object.keys(starts),
  ) {
    const first = configurationOf(voters)
    for (const [name, start] of Object.entries(starts)) {
      const configuration = voters.includes(name) ? first : EMPTY_CONFIGURATION
      this.nodes.set(name, new Member(optionsOf(name, limits), configuration, start))
    }
  }

  node(name: string): Member {
    const member = this.nodes.get(name)
    assert(member !== undefined, `there is a node ${name}`)
    return member
  }

  /** The running leader with the highest term. */
  get leader(): string | null {
    let found: string | null = null
    let term = -1
    for (const [name, { raft }] of this.nodes) {
      if (this.#down.has(name) || raft.state.role.kind !== 'leader') continue
      if (raft.state.term > term) found = name
      term = Math.max(term, raft.state.term)
    }
    return found
  }

  term(name: string): number {
    return this.node(name).raft.state.term
  }

  tick(name: string, times = 1): void {
    if (!this.#down.has(name)) this.node(name).tick(times)
    this.#collect()
  }

  propose(name: string, ...texts: string[]): string[] {
    const lines = this.node(name).propose(...texts)
    this.#collect()
    return lines
  }

  read(name: string, ...ids: number[]): string[] {
    const lines = this.node(name).read(...ids)
    this.#collect()
    return lines
  }

  change(name: string, change: MembershipChange): string[] {
    const lines = this.node(name).change(change)
    this.#collect()
    return lines
  }

  /** The configuration in force on a node. */
  members(name: string): string {
    return showConfiguration(this.node(name).raft.state.configuration)
  }

  transfer(name: string, to: string | null): string[] {
    const lines = this.node(name).transfer(to)
    this.#collect()
    return lines
  }

  /** Makes the oldest `count` writes of a node durable, all by default. */
  fsync(name: string, count?: number): string[] {
    const lines = this.node(name).fsync(count)
    this.#collect()
    return lines
  }

  /** From now on, writes of this node complete only by `fsync`. */
  slowDisk(name: string): void {
    this.#slow.add(name)
  }

  fastDisk(name: string): void {
    this.#slow.delete(name)
  }

  /** Delivers the messages under way whose text matches, even over cut links. Returns them as text. */
  deliver(pattern: RegExp): string[] {
    const matching = this.#take(pattern)
    for (const message of matching) {
      if (this.#down.has(message.to)) continue
      this.node(message.to).receive(message)
      this.#collect()
    }
    return matching.map(showMessage)
  }

  drop(pattern: RegExp): string[] {
    return this.#take(pattern).map(showMessage)
  }

  cut(a: string, b: string): void {
    this.#cut.add(`${a}→${b}`)
    this.#cut.add(`${b}→${a}`)
  }

  /** Cuts all links except those between these pairs, written as `ab`. */
  connectOnly(...pairs: readonly string[]): void {
    this.heal()
    for (const a of this.nodes.keys()) {
      for (const b of this.nodes.keys()) {
        if (!pairs.includes(a + b) && !pairs.includes(b + a)) this.#cut.add(`${a}→${b}`)
      }
    }
  }

  isolate(name: string): void {
    for (const other of this.nodes.keys()) this.cut(name, other)
  }

  heal(): void {
    this.#cut.clear()
  }

  crash(name: string): void {
    this.#down.add(name)
    const member = this.node(name)
    member.writes = []
    member.sent = []
  }

  restart(name: string): void {
    this.#down.delete(name)
    this.node(name).restart()
  }

  /** Completes all writes and delivers all messages until nothing is left. Messages on cut links are lost. */
  settle(): void {
    for (let steps = 0; ; steps++) {
      assert(steps < 10_000, 'a cluster comes to rest')
      if (this.#writeSome() || this.#loadSome() || this.#snapshotSome()) continue
      const message = this.wire.shift()
      if (message === undefined) return
      if (this.#cut.has(`${message.from}→${message.to}`) || this.#down.has(message.to)) continue
      this.node(message.to).receive(message)
      this.#collect()
    }
  }

  /** Ticks all nodes, and calls `settle` after every tick. */
  run(ticks: number): void {
    for (let i = 0; i < ticks; i++) {
      for (const name of this.nodes.keys()) this.tick(name)
      this.settle()
    }
  }

  /** Makes `name` ask for pre-votes. The other nodes no longer hear a leader, and do not campaign. */
  campaign(name: string): void {
    for (const [other, { raft }] of this.nodes) {
      if (other === name || raft.state.role.kind === 'leader') continue
      this.tick(other, ELECTION_TICKS)
      this.drop(new RegExp(`^${other}→. pre-vote\\?`))
    }
    this.startCampaign(name)
  }

  /** Ticks only `name`, until it asks for pre-votes. */
  startCampaign(name: string): void {
    this.node(name).tickUntilCampaign()
    this.#collect()
  }

  elect(name: string): void {
    this.campaign(name)
    this.settle()
    assert(this.leader === name, `${name} won`)
  }

  /** The durable log of each node. */
  logs(): Record<string, string> {
    return Object.fromEntries([...this.nodes].map(([name, member]) => [name, member.log()]))
  }

  #writeSome(): boolean {
    for (const [name, member] of this.nodes) {
      if (this.#slow.has(name) || this.#down.has(name) || member.writes.length === 0) continue
      this.fsync(name)
      return true
    }
    return false
  }

  #loadSome(): boolean {
    for (const [name, member] of this.nodes) {
      if (this.#down.has(name) || member.loads.length === 0) continue
      member.load()
      this.#collect()
      return true
    }
    return false
  }

  /** Sends a requested snapshot, or completes an install. */
  #snapshotSome(): boolean {
    for (const [name, member] of this.nodes) {
      if (this.#down.has(name)) continue
      const to = member.snapshotRequests.shift()
      if (to !== undefined) {
        const ok = !this.#cut.has(`${name}→${to}`) && !this.#down.has(to)
        const envelope = { from: asNodeId(name), to, term: member.raft.state.term }
        if (ok) this.wire.push({ kind: 'install-snapshot', ...envelope, header: member.snapshot() })
        member.step({ kind: 'snapshot-sent', to, ok })
        return true
      }
      if (member.installs.length === 0) continue
      member.install()
      this.#collect()
      return true
    }
    return false
  }

  #collect(): void {
    for (const member of this.nodes.values()) {
      this.wire.push(...member.sent)
      member.sent = []
    }
  }

  #take(pattern: RegExp): Message[] {
    const matching = this.wire.filter(message => pattern.test(showMessage(message)))
    this.wire = this.wire.filter(message => !matching.includes(message))
    return matching
  }
}

/** Nodes a, b, c … with the same state. */
export function equalNodes(count: number, start: Start = {}): Record<string, Start> {
  const names = 'abcdefg'.slice(0, count).split('')
  return Object.fromEntries(names.map(name => [asNodeId(name), start]))
}
