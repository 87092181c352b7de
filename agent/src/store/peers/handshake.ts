import { parseHostPort } from '../../lib/os/sockets.ts'
import { ByteReader, DecodeError } from '../../lib/pure/bytes.ts'
import { asNodeId, type Identity, type NodeId } from '../../raft/types.ts'
import { BODY_TYPE, encodeFrame } from './frame.ts'
import type { NodeAddresses } from './transport.ts'

/** Increased when the format between peers changes. Peers of another version are refused, with both versions in the reason. */
export const PROTOCOL_VERSION = 3

/** Longest body before a peer is verified: an unknown host cannot make this node buffer more. */
export const HANDSHAKE_BYTES_MAX = 2048

const MAGIC = Buffer.from('RAFT-NGX', 'latin1')
const REASON_BYTES_MAX = 600
/** Last byte of a refusal if the peer knows this node with another incarnation. */
const OTHER_INCARNATION = 1

/** The first frame in each direction: `hello` from the side that dialled, then `welcome` from the side that accepted. */
export interface Greeting extends NodeAddresses {
  readonly kind: 'hello' | 'welcome'
  readonly clusterId: string
  readonly from: NodeId
  readonly to: NodeId
  /** see `Identity` */
  readonly incarnation: string
}

/** Everything that a peer may send before it is verified. */
export type HandshakeMessage =
  | Greeting
  | { readonly kind: 'other-version'; readonly version: number }
  /** `stranger`: the peer knows this node with another incarnation (data directory) */
  | { readonly kind: 'refusal'; readonly reason: string; readonly stranger: boolean }

/** The identity and the addresses of this node, as its greetings contain them. */
export type LocalNode = Identity & NodeAddresses

export function greetingFrame(kind: Greeting['kind'], self: LocalNode, to: NodeId): Uint8Array {
  return encodeFrame(body => {
    body.u8(BODY_TYPE[kind]).raw(MAGIC).u8(PROTOCOL_VERSION)
    body.ascii(self.clusterId).ascii(self.nodeId).ascii(to).ascii(self.incarnation)
    body
      .ascii(self.address)
      .ascii(self.raftBind)
      .ascii(self.gateway ?? '')
  })
}

/** Tells a peer, whatever its version, why it is refused. */
export function refusalFrame(reason: string, { stranger = false } = {}): Uint8Array {
  return encodeFrame(body => {
    body
      .u8(BODY_TYPE.refusal)
      .raw(MAGIC)
      .bytes(Buffer.from(reason.slice(0, REASON_BYTES_MAX), 'latin1'))
    // Optional: peers of version 1 accept nothing after the reason, and need it to learn that their version is refused.
    if (stranger) body.u8(OTHER_INCARNATION)
  })
}

/** @throws DecodeError if the body is not a hello, a welcome or a refusal */
export function decodeHandshake(body: Uint8Array): HandshakeMessage {
  const reader = new ByteReader(body)
  const type = reader.u8()
  if (Buffer.compare(reader.raw(MAGIC.length), MAGIC) !== 0) {
    throw new DecodeError('not a raft-nginx handshake')
  }
  if (type === BODY_TYPE.refusal) {
    const reason = printable(reader.bytes())
    const stranger = reader.remaining > 0
    if (stranger) reader.expect(OTHER_INCARNATION, 'kind of refusal')
    reader.end()
    return { kind: 'refusal', reason, stranger }
  }
  if (type !== BODY_TYPE.hello && type !== BODY_TYPE.welcome) {
    throw new DecodeError(`a frame of type ${type} before the handshake`)
  }
  const version = reader.u8()
  if (version !== PROTOCOL_VERSION) return { kind: 'other-version', version }
  const kind = type === BODY_TYPE.hello ? 'hello' : 'welcome'
  const clusterId = reader.ascii()
  const greeting = { kind, clusterId, from: nodeId(reader), to: nodeId(reader) } as const
  const incarnation = reader.ascii()
  if (incarnation === '') throw new DecodeError('a greeting without an incarnation')
  const address = hostPort(reader)
  const raftBind = hostPort(reader)
  const gateway = reader.ascii()
  reader.end()
  return { ...greeting, incarnation, address, raftBind, gateway: gateway === '' ? null : gateway }
}

/** Validated because these addresses are written into the cluster's configuration and into nginx's. */
function hostPort(reader: ByteReader): string {
  const text = reader.ascii()
  const address = parseHostPort(text)
  if (address === null || address.host === '' || address.port === 0) {
    throw new DecodeError('a greeting with a malformed address')
  }
  return text
}

function nodeId(reader: ByteReader): NodeId {
  const text = reader.ascii()
  try {
    return asNodeId(text)
  } catch (cause) {
    throw new DecodeError('a greeting with a malformed id', { cause })
  }
}

/** Replaces everything but printable ASCII: the text is from an unverified peer and goes into the log. */
function printable(bytes: Uint8Array): string {
  return Buffer.from(bytes.subarray(0, REASON_BYTES_MAX))
    .toString('latin1')
    .replaceAll(/[^\x20-\x7e]/g, '?')
}

/**
 * Why this node refuses the sender of `greeting`; null if it does not. `Admission` checks the incarnation separately.
 * The reason is sent to the peer, which may be an attacker: it contains neither the name of this cluster nor an
 * incarnation, which only members know.
 * @param rejectionReason why a node with this id is refused; null if it is not
 */
export function greetingRejectionReason(
  greeting: Greeting,
  self: Identity,
  rejectionReason: (id: NodeId) => string | null,
): string | null {
  const { clusterId, from, to } = greeting
  if (clusterId !== self.clusterId) {
    return `${from} belongs to cluster ${clusterId}, but ${self.nodeId} belongs to another cluster`
  }
  if (from === self.nodeId)
    return `another agent uses the id of this node, ${from}: give each agent its own node_id`
  const reason = rejectionReason(from)
  if (reason !== null) return reason
  if (to !== self.nodeId) {
    return `${from} tried to connect to ${to}, but reached ${self.nodeId}: check the raft_bind addresses`
  }
  return null
}

export function versionMismatchReason(version: number, self: Identity): string {
  return `${self.nodeId} does not support protocol version ${version}, only ${PROTOCOL_VERSION}: run the same release of raft-nginx on both nodes`
}

/** A hint for the log what program connected to the wrong port, by its first bytes; '' if unknown. */
export function protocolHint(chunk: Uint8Array): string {
  const start = Buffer.from(chunk.subarray(0, 8)).toString('latin1')
  if (/^(GET|HEAD|POST|PUT|DELETE|OPTIONS|PRI) /.test(start)) return ' (looks like HTTP)'
  if (start.startsWith('SSH-')) return ' (looks like SSH)'
  return start.startsWith('\x16\x03') ? ' (looks like TLS)' : ''
}
