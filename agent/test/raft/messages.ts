import { encodeConfiguration } from '../../src/raft/codec.ts'
import type { Configuration } from '../../src/raft/configuration.ts'
import type { Message } from '../../src/raft/messages.ts'
import {
  asLogIndex,
  asNodeId,
  asTerm,
  type NodeId,
  type SnapshotHeader,
} from '../../src/raft/types.ts'
import { entriesOf } from './entries.ts'

// Messages to node `a`, as other nodes would send them.

interface VoteReplyFields {
  readonly from: string
  readonly term: number
  readonly preVote?: boolean
  readonly granted?: boolean
  readonly commit?: readonly [number, number]
}

export function voteReply(given: VoteReplyFields): Message {
  const { from, term, preVote = false, granted = true, commit = [0, 0] } = given
  return {
    kind: 'request-vote-reply',
    ...envelope(from, term),
    preVote,
    granted,
    commit: at(commit),
  }
}

interface VoteRequestFields {
  readonly from: string
  readonly term: number
  readonly preVote?: boolean
  readonly transfer?: boolean
  /** the incarnation of `a` in the candidate's configuration */
  readonly incarnation?: string
  /** index and term of the candidate's last entry */
  readonly last?: readonly [number, number]
  readonly commit?: readonly [number, number]
}

export function voteRequest(asked: VoteRequestFields): Message {
  const { from, term, preVote = false, transfer = false, incarnation = '' } = asked
  const { last = [0, 0], commit = [0, 0] } = asked
  return {
    kind: 'request-vote',
    ...envelope(from, term),
    preVote,
    transfer,
    incarnation,
    last: at(last),
    commit: at(commit),
  }
}

interface AppendFields {
  readonly from: string
  readonly term: number
  readonly prev?: readonly [number, number]
  /** the term of each entry */
  readonly entries?: readonly number[]
  /** makes the last entry a configuration; default: all are commands */
  readonly configuration?: Configuration
  readonly commit?: number
}

export function appendEntries(sent: AppendFields): Message {
  const { from, term, prev = [0, 0], entries: terms = [], configuration, commit = 0 } = sent
  const entries = entriesOf(terms, prev[0])
  const last = entries.pop()
  if (last !== undefined && configuration === undefined) entries.push(last)
  else if (last !== undefined && configuration !== undefined) {
    entries.push({ ...last, kind: 'configuration', payload: encodeConfiguration(configuration) })
  }
  return {
    kind: 'append-entries',
    ...envelope(from, term),
    prev: at(prev),
    entries,
    commit: asLogIndex(commit),
  }
}

interface HeartbeatFields {
  readonly from: string
  readonly term: number
  readonly commit?: number
  readonly roundId?: number
}

export function heartbeat({ from, term, commit = 0, roundId = 0 }: HeartbeatFields): Message {
  return { kind: 'heartbeat', ...envelope(from, term), commit: asLogIndex(commit), roundId }
}

/** @param lacking the snapshot that it needs, from which index on */
export function heartbeatReply(
  from: string,
  term: number,
  roundId = 0,
  neededSnapshot = 0,
): Message {
  return {
    kind: 'heartbeat-reply',
    ...envelope(from, term),
    roundId,
    neededSnapshot: asLogIndex(neededSnapshot),
  }
}

interface ReadIndexFields {
  readonly from: string
  readonly term: number
  readonly roundId: number
}

export function readIndexRequest({ from, term, roundId }: ReadIndexFields): Message {
  return { kind: 'read-index', ...envelope(from, term), roundId }
}

export function readIndexReply({
  from,
  term,
  roundId,
  index,
}: ReadIndexFields & { index: number }): Message {
  return { kind: 'read-index-reply', ...envelope(from, term), roundId, index: asLogIndex(index) }
}

export function timeoutNow(from: string, term: number): Message {
  return { kind: 'timeout-now', ...envelope(from, term) }
}

export function snapshot(from: string, term: number, header: SnapshotHeader): Message {
  return { kind: 'install-snapshot', ...envelope(from, term), header }
}

export function appendReply(from: string, term: number, match: number): Message {
  return { kind: 'append-entries-reply', ...envelope(from, term), match: asLogIndex(match) }
}

interface RefusalFields {
  readonly from: string
  readonly term: number
  readonly prevIndex: number
  readonly hint: readonly [number, number]
}

export function appendRefusal({ from, term, prevIndex, hint }: RefusalFields): Message {
  return {
    kind: 'append-entries-refusal',
    ...envelope(from, term),
    prevIndex: asLogIndex(prevIndex),
    hint: at(hint),
  }
}

function envelope(from: string, term: number): { from: NodeId; to: NodeId; term: Message['term'] } {
  return { from: asNodeId(from), to: asNodeId('a'), term: asTerm(term) }
}

const at = ([index, term]: readonly [number, number]) => ({
  index: asLogIndex(index),
  term: asTerm(term),
})
