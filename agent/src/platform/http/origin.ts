/** Who has sent a write and why, for the history. It stays the same when a follower forwards the request to the leader. */

import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { type Author, NOTE_HEADERS, NOTE_LENGTH_MAX, type Origin } from '../../types/changes.ts'
import { cameThroughGateway, isLocal } from './access.ts'
import type { IncomingRequest } from './body.ts'
import type { Api, Exchange } from './exchange.ts'
import { isRefusal } from './reply.ts'

/** The author as the forwarding agent has verified it: JSON, percent-encoded. Only voters are believed. */
const AUTHOR_HEADER = 'X-Raft-Author'

type Sender = Pick<Exchange, 'incoming' | 'caller'> & { readonly api: Api }

export function originOf(sender: Sender): Origin {
  const { incoming } = sender
  const [claimed, message, via, byHand] = (['claimed', 'message', 'via', 'byHand'] as const).map(
    name => noteOf(incoming, NOTE_HEADERS[name]),
  )
  return {
    author: forwardedAuthor(sender) ?? verifiedAuthor(sender),
    ...(claimed && { claimed }),
    ...(message && { message }),
    ...(via && { via }),
    ...(byHand && { byHand: true }),
  }
}

/** For a request that is forwarded to the leader. */
export function originHeaders(sender: Sender): Record<string, string> {
  const headers = { [AUTHOR_HEADER]: encodeURIComponent(JSON.stringify(verifiedAuthor(sender))) }
  const notes = Object.values(NOTE_HEADERS).flatMap(name => {
    const value = sender.incoming.headers[name.toLowerCase()]
    return typeof value === 'string' ? [[name, value]] : []
  })
  return { ...headers, ...Object.fromEntries(notes) }
}

function forwardedAuthor({ api, incoming }: Sender): Author | null {
  const text = incoming.headers[AUTHOR_HEADER.toLowerCase()]
  if (typeof text !== 'string' || !isFromVoter(api, incoming)) return null
  return parsedOrNull(() => JSON.parse(decodeURIComponent(text)) as Author)
}

/** Agents that share a host and do not authenticate each other, as in the demo, are known by their user, who has all their data. */
function isFromVoter({ peers, hostUsers }: Api, incoming: IncomingRequest): boolean {
  if (peers.edgeOf(incoming.socket) !== null) return false
  if (peers.authenticates) return peers.peerOf(incoming.socket) !== null
  const isPassedOn = incoming.headers['x-raft-passed-on'] !== undefined
  const user = isPassedOn && !cameThroughGateway(incoming) ? hostUsers.of(incoming.socket) : null
  return user !== null && user !== 'untold' && user.uid === process.geteuid?.()
}

function verifiedAuthor({ api, incoming, caller }: Sender): Author {
  const { socket } = incoming
  const { remoteAddress: address } = socket
  const host = api.node.status().id
  const isHere = isLocal(socket) && !cameThroughGateway(incoming)
  const place = { host, ...(!isHere && address && { address }) }
  const rights = caller.rights()
  if (!isRefusal(rights) && rights.accessor !== null)
    return { kind: 'token', name: rights.name ?? '', accessor: rights.accessor, ...place }
  const agent = api.peers.peerOf(socket) ?? api.peers.hostOf(socket)?.proof.node
  if (agent) return { kind: 'agent', name: agent, host }
  const user = isHere ? api.hostUsers.of(socket) : null
  if (user === null || user === 'untold') return { kind: 'unknown', name: '', ...place }
  return { kind: 'user', name: user.name, host }
}

/** One line, whatever was sent: a note never fails a write. Text that is not percent-encoded counts as it is. */
function noteOf({ headers }: IncomingRequest, name: string): string {
  const value = headers[name.toLowerCase()]
  if (typeof value !== 'string') return ''
  const raw = Buffer.from(value, 'latin1').toString()
  const text = parsedOrNull(() => decodeURIComponent(raw)) ?? raw
  const line = text.replace(/[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]+/gu, ' ').trim()
  return [...line].slice(0, NOTE_LENGTH_MAX).join('')
}
