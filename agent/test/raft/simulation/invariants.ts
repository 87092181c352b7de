import { type Configuration, memberOf } from '../../../src/raft/configuration.ts'
import type { Effect, Input, Persist } from '../../../src/raft/inputs-and-effects.ts'
import type { Message } from '../../../src/raft/messages.ts'
import type { Entry, LogIndex, LogPosition, NodeId, Term } from '../../../src/raft/types.ts'
import { checkBounds } from './bounds.ts'
import { incarnationOf } from './former-disks.ts'
import type { Histories, PrefixId } from './history.ts'
import type { Memberships } from './memberships.ts'
import type { SimulatedNode } from './node.ts'
import { hasMajority } from './quorums.ts'
import { TransferRules } from './transfer-rules.ts'
import { must } from './violation.ts'

interface Snapshot {
  readonly boot: number
  readonly leads: boolean
  readonly term: Term
  readonly commit: LogIndex
  readonly applied: LogIndex
}

/** Checks all nodes after every event: the properties of Figure 3, and the rules A1 to E5. */
export class Invariants {
  readonly #nodes: readonly SimulatedNode[]
  readonly #histories: Histories
  readonly #memberships: Memberships
  readonly #before = new Map<NodeId, Snapshot>()
  readonly #leaders = new Map<Term, string>()
  readonly #votes = new Map<string, NodeId>()
  /** voters by term and candidate */
  readonly #voters = new Map<string, Set<NodeId>>()
  /** by leader, its start and term, and peer */
  readonly #matches = new Map<string, LogIndex>()
  /** each acknowledgement that was sent: its follower, term and index */
  readonly #acknowledged = new Set<string>()
  readonly #positions = new Map<string, PrefixId>()
  /** by index - 1: the committed entry, and the term in which it was committed first */
  readonly #committed: {
    readonly prefix: PrefixId
    readonly entryTerm: Term
    readonly term: Term
  }[] = []
  /** by index - 1: the prefix id of the entry that was applied first */
  readonly #applied: PrefixId[] = []
  /** by index: the state hash after that entry */
  readonly #hashes: number[] = []
  readonly #transfers = new TransferRules()

  constructor(nodes: readonly SimulatedNode[], histories: Histories, memberships: Memberships) {
    this.#nodes = nodes
    this.#histories = histories
    this.#memberships = memberships
  }

  get commit(): number {
    return this.#committed.length
  }

  stepped(node: SimulatedNode, input: Input, effects: readonly Effect[]): void {
    const before = this.#snapshotOf(node)
    const { state } = node.raft
    const leads = state.role.kind === 'leader'
    this.#monotone(node, before)
    this.#logStart(node)
    if (input.kind === 'tick') checkBounds(node)
    this.#transfers.stepped(node, input, effects)
    for (const effect of effects) this.#asked(node, effect, leads)
    if (leads && !(before.leads && before.term === state.term)) this.#elected(node)
    if (leads && before.leads && before.term === state.term) {
      const cuts = effects.some(each => each.kind === 'persist' && each.truncateFrom !== null)
      must(!cuts, 'Leader Append-Only: a leader deletes no entry of its log')
    }
    if (leads && input.kind === 'receive') this.#counts(node, input.message)
    for (let index = before.commit + 1; index <= state.commit; index++) {
      this.#commits(node, index)
    }
    this.#before.set(node.id, {
      boot: node.boot,
      leads,
      term: state.term,
      commit: state.commit,
      applied: state.applied,
    })
  }

  #asked(node: SimulatedNode, effect: Effect, leads: boolean): void {
    if (effect.kind === 'persist') this.#written(node, effect.entries, leads)
    if (effect.kind === 'persist') this.#cut(node, effect)
    if (effect.kind === 'apply') this.#appliesDurable(node, effect.upTo)
  }

  /** A1: a sent message names no term or vote that a crash could take back. */
  sends(node: SimulatedNode, message: Message): void {
    const { hardState } = node.disk.image
    if (message.kind === 'request-vote' && message.preVote) return
    if (message.kind === 'request-vote-reply' && message.preVote && message.granted) return
    must(hardState.term >= message.term, 'A1: a term is durable before it is sent')
    if (message.kind === 'append-entries-reply')
      this.#acknowledged.add(`${node.id}/${message.term}/${message.match}`)
    if (message.kind === 'timeout-now') this.#handsOver(node, message.to)
    const candidate = voteIn(message)
    if (candidate === null) return
    must(
      hardState.term > message.term || hardState.vote === candidate,
      'A1: a vote is durable before it is sent',
    )
    const key = `${node.incarnation}/${message.term}`
    const earlier = this.#votes.get(key) ?? candidate
    must(earlier === candidate, 'Votes: one vote per term, even after a restart')
    this.#votes.set(key, candidate)
    this.#votersFor(candidate, message.term).add(node.id)
  }

  /** Nothing is appended during a transfer, so the last entry stays the last one. */
  #handsOver({ raft }: SimulatedNode, to: NodeId): void {
    const successor = this.#nodes.find(({ id }) => id === to)
    const { term } = raft.state
    const rule = 'Transfers: the target has every entry'
    must(this.#acknowledged.has(`${to}/${term}/${raft.last.index}`), rule)
    // A later leader may have replaced the entry since. The target then ignores this message.
    if (successor !== undefined && successor.disk.image.hardState.term > term) return
    must(successor?.everHeld(raft.last) === true, rule)
  }

  applied(node: SimulatedNode, entry: Entry): void {
    must(
      entry.index === node.machine.length,
      'State Machine Safety: no entry is skipped or repeated',
    )
    const before = this.#applied[entry.index - 2] ?? 0
    const prefix = this.#histories.prefix(before, entry)
    const first = this.#applied[entry.index - 1] ?? prefix
    must(first === prefix, 'State Machine Safety: all nodes apply the same entry at an index')
    this.#applied[entry.index - 1] = prefix
    this.restored(node)
  }

  /**
   * The state hash at an index is the same whether the state came from the log or from a snapshot.
   */
  restored({ machine }: SimulatedNode): void {
    const { length, hash, hasDiverged } = machine
    if (hasDiverged) return
    this.#hashes[length] ??= hash
    must(this.#hashes[length] === hash, 'State hash: equal at every index')
  }

  /** The entry of an answered write must be committed. */
  answered({ index, term }: Entry): void {
    const committed = this.#committed[index - 1]
    must(
      committed !== undefined && committed.entryTerm === term,
      'Durable: an answered write is committed',
    )
  }

  /** Whether these nodes have equal logs and have applied all entries. */
  converged(nodes: readonly SimulatedNode[]): boolean {
    const [first] = nodes
    return nodes.every(
      ({ log, machine }) =>
        log.length === first?.log.length &&
        log.prefixAt(log.length) === first.log.prefixAt(log.length) &&
        machine.length === log.length,
    )
  }

  #snapshotOf(node: SimulatedNode): Snapshot {
    const before = this.#before.get(node.id)
    if (before?.boot === node.boot) return before
    const { commit } = node.disk.image.hardState
    const term = before?.term ?? node.disk.image.hardState.term
    // A node starts with the durable state, which includes every term that it has sent.
    return {
      boot: node.boot,
      leads: false,
      term: Math.min(term, node.raft.state.term) as Term,
      commit,
      applied: 0 as LogIndex,
    }
  }

  #monotone({ raft, log, disk }: SimulatedNode, before: Snapshot): void {
    const { term, commit, applied } = raft.state
    must(term >= before.term && term >= disk.image.hardState.term, 'Monotone: term')
    must(commit >= before.commit, 'Monotone: commit index')
    must(applied >= before.applied, 'Monotone: applied index')
    must(applied <= commit && commit <= log.length, 'Monotone: applied ≤ commit ≤ last index')
    must(log.length === raft.last.index, 'the core and its writes describe the same log')
  }

  #written(node: SimulatedNode, entries: readonly Entry[], leads: boolean): void {
    const { log } = node
    for (const entry of entries) {
      const { index, term, kind } = entry
      const key = `${index}/${term}`
      const prefix = log.prefixAt(index)
      const known = this.#positions.get(key) ?? prefix
      must(known === prefix, 'Log Matching: equal (index, term) means equal prefixes')
      this.#positions.set(key, prefix)
      const own = leads && term === node.raft.state.term
      if (own && kind === 'configuration') this.#memberships.appended(node, entry)
    }
  }

  /** E5: the log begins where the state machine can continue after a power loss. */
  #logStart({ raft, disk, machine, hasLostMachine, quarantined }: SimulatedNode): void {
    const { base } = disk.image
    const committed = this.#committed[base.index - 1]
    must(
      base.index === 0 || committed?.entryTerm === base.term,
      'Log start: it follows a committed entry',
    )
    must(
      base.index <= machine.durable || hasLostMachine,
      'Log start: compacted entries are durable in the state machine',
    )
    must(
      !raft.state.needsSnapshot || hasLostMachine,
      'Log start: only a node that lost its state machine needs a snapshot',
    )
    const { role, needsSnapshot } = raft.state
    must(
      role.kind === 'follower' || !needsSnapshot,
      'State machines: a node without one is a follower',
    )
    const handsOver = role.kind === 'leader' && role.transfer !== null
    must(
      role.kind === 'follower' || !quarantined || handsOver,
      'State machines: a quarantined node is a follower',
    )
  }

  /** A committed entry stays in every log that has it. */
  #cut({ log, raft }: SimulatedNode, { truncateFrom }: Persist): void {
    const committed = truncateFrom === null ? undefined : this.#committed[truncateFrom - 1]
    must(
      // Except that a leader of an earlier term may still replace it on a minority.
      committed === undefined ||
        committed.term > raft.state.term ||
        log.dropped !== committed.prefix,
      'Durable: a committed entry never leaves a log',
    )
  }

  #appliesDurable({ log, disk }: SimulatedNode, upTo: LogIndex): void {
    const term = log.termAt(upTo)
    must(
      term !== null && disk.image.holds({ index: upTo, term }),
      'A2: only durable entries are applied',
    )
  }

  #elected(node: SimulatedNode): void {
    const { id, boot, raft, log } = node
    const { term } = raft.state
    this.#memberships.elected(node, this.#votersFor(id, term))
    const name = `${id}/${boot}`
    const earlier = this.#leaders.get(term) ?? name
    must(earlier === name, 'Election Safety: a term has one leader')
    this.#leaders.set(term, name)
    for (let index = this.#committed.length; index > 0; index--) {
      const committed = this.#committed[index - 1]
      if (committed === undefined || committed.term >= term) continue
      must(
        log.prefixAt(index) === committed.prefix,
        'Leader Completeness: a leader has all committed entries',
      )
      break
    }
  }

  #commits(node: SimulatedNode, index: number): void {
    const prefix = node.log.prefixAt(index)
    const known = this.#committed[index - 1]
    if (known === undefined) this.#commitsFirst(node, index)
    else
      must(
        known.prefix === prefix,
        'State Machine Safety: all nodes commit the same entry at an index',
      )
  }

  /** A newly committed entry is on the disks of a quorum of the configuration in force. */
  #commitsFirst({ raft, log }: SimulatedNode, index: number): void {
    const { configuration, term } = raft.state
    const entryTerm = log.termAt(index)
    must(entryTerm !== null, 'the commit index never passes the end of the log')
    const position = { index: index as LogIndex, term: entryTerm }
    must(
      this.#onDisks(position, configuration),
      'Durable: a committed entry is on a quorum of the configuration in force',
    )
    this.#committed[index - 1] = { prefix: log.prefixAt(index), entryTerm, term }
    const change = log.changeAt(index)
    if (change !== null) this.#memberships.committed(change, term)
  }

  /** A disk that a member has lost since still counts, since a minority may be lost. */
  #onDisks(position: LogPosition, configuration: Configuration): boolean {
    return hasMajority(configuration, id => {
      const incarnation = memberOf(configuration, id)?.incarnation || incarnationOf(id, 0)
      const node = this.#nodes.find(each => each.id === id)
      return node?.incarnation === incarnation
        ? node.holds(position)
        : (node?.everHeld(position) ?? false)
    })
  }

  #votersFor(candidate: NodeId, term: Term): Set<NodeId> {
    const key = `${term}/${candidate}`
    const voters = this.#voters.get(key) ?? new Set()
    this.#voters.set(key, voters)
    return voters
  }

  /** An entry that a leader counts for a peer is on the disk of that peer. */
  #counts({ id, boot, raft, log }: SimulatedNode, message: Message): void {
    const { role, term } = raft.state
    if (role.kind !== 'leader' || message.kind !== 'append-entries-reply') return
    const progress = role.progress.get(message.from)
    const peer = this.#nodes.find(({ id }) => id === message.from)
    if (progress === undefined || peer === undefined || message.term !== term) return
    const { match, next } = progress
    must(match < next && next <= log.length + 1, 'Progress: matchIndex < nextIndex ≤ last + 1')
    const key = `${id}/${boot}/${term}/${peer.incarnation}`
    must(match >= (this.#matches.get(key) ?? 0), 'Progress: matchIndex never decreases')
    this.#matches.set(key, match)
    if (match === 0 || peer.disk.image.hardState.term > term) return
    const matchTerm = log.termAt(match)
    must(
      matchTerm !== null && peer.everHeld({ index: match, term: matchTerm }),
      'Durable: an entry that a leader counts is on the disk of its peer',
    )
  }
}

function voteIn(message: Message): NodeId | null {
  if (message.kind === 'request-vote') return message.from
  return message.kind === 'request-vote-reply' && message.granted ? message.to : null
}
