import type { Message } from '../../raft/messages.ts'
import type { LogIndex, Term } from '../../raft/types.ts'

/** This node's term, and the end of its log. */
interface Receiver {
  readonly state: { readonly term: Term }
  readonly last: { readonly index: LogIndex }
}

/**
 * The messages that a replica may send. The Raft core believes every message: a higher term deposes the leader, and
 * an acknowledgement of an entry that does not exist stops the node. A real higher term is known to voters too.
 */
export function replicaMessages(messages: readonly Message[], own: Receiver): readonly Message[] {
  return messages.filter(message => message.term === own.state.term && isReply(message, own))
}

function isReply(message: Message, { last }: Receiver): boolean {
  if (message.kind === 'append-entries-reply') return message.match <= last.index
  if (message.kind === 'append-entries-refusal') return message.prevIndex <= last.index
  return message.kind === 'heartbeat-reply' || message.kind === 'read-index'
}
