/**
 * A wiped node is one that a voter knows with another data directory (B17). That directory may have held entries and votes
 * on which the cluster still counts. Voters that never met it cannot know, so the wiped node itself stays out of their
 * majorities until it has applied a configuration with its own incarnation.
 *
 * It needs a leader to get that far. A deposed leader must not commit with its help, so it first asks for a read index. The
 * reply proves that a quorum without this node has followed that leader since the disk was lost.
 */
import { type Configuration, memberOf } from './configuration.ts'
import type { Message, RequestVote } from './messages.ts'
import { ROUND_WITHOUT_SENDER } from './reads.ts'
import { becomeFollower, type Core } from './state.ts'
import type { NodeId } from './types.ts'

export function recordsIncarnation(
  configuration: Configuration,
  id: NodeId,
  incarnation: string,
): boolean {
  return memberOf(configuration, id)?.incarnation === incarnation
}

export function onWiped(core: Core): void {
  const { options, state } = core
  if (recordsIncarnation(state.configuration, options.id, options.incarnation)) return
  state.wiped = { follows: null }
  becomeFollower(core, state.term, null)
}

/** A candidate that names the new incarnation has applied its record, and so has all that was committed before. */
export function mayMeanFormerSelf({ state }: Core, { incarnation }: RequestVote): boolean {
  return state.wiped !== null && incarnation === ''
}

/** `leader` has proved its quorum. Or it has got this node's vote, and may have no quorum without it. */
export function followIfWiped({ state }: Core, leader: NodeId): void {
  if (state.wiped !== null) state.wiped = { follows: { leader, term: state.term } }
}

/** Whether a message of the current term may be handled. If its sender has not proved its quorum yet, asks for the proof. */
export function admitIfWiped(core: Core, message: Exclude<Message, RequestVote>): boolean {
  const { options, state, outbox } = core
  if (state.wiped === null) return true
  const { from: leader, term } = message
  const { follows } = state.wiped
  if (follows?.leader === leader && follows.term === term) return true
  const roundId = ROUND_WITHOUT_SENDER
  if (message.kind === 'read-index-reply' && message.roundId === roundId) {
    followIfWiped(core, leader)
  } else if (message.kind === 'heartbeat') {
    outbox.sendOnceVoteDurable({ kind: 'read-index', from: options.id, to: leader, term, roundId })
  }
  return false
}
