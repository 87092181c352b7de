import type { Socket } from 'node:net'
import type { Cancel } from '../../lib/os/clock.ts'
import type { NodeId } from '../../raft/types.ts'
import { FrameReader } from './frame.ts'
import { HANDSHAKE_BYTES_MAX } from './handshake.ts'

/** An accepted connection that carries Raft. */
export class InboundConnection {
  readonly socket: Socket
  readonly address: string
  /** the node that TLS authenticated; null without TLS */
  readonly authenticatedPeer: NodeId | null
  readonly reader = new FrameReader(HANDSHAKE_BYTES_MAX)
  /** cancels the timeout of the handshake, later that of the replacement of this connection */
  cancelTimeout: Cancel = () => {}
  /** null until the handshake has succeeded */
  peer: NodeId | null = null
  /** incarnation of `peer`; '' until the handshake has succeeded */
  incarnation = ''
  isVerifying = false
  isRefused = false
  /** data has arrived since the last tick */
  heard = false
  silentTicks = 0
  /** a chunk has arrived that is not answered yet */
  isAnswering = false
  /** a newer connection will replace this one, which is then read to its end */
  isRenewing = false

  constructor(socket: Socket, authenticatedPeer: NodeId | null) {
    this.socket = socket
    this.address = `${socket.remoteAddress}:${socket.remotePort}`
    this.authenticatedPeer = authenticatedPeer
  }
}
