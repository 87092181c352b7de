import type { Clock } from '../../lib/os/clock.ts'
import type { Prng } from '../../lib/pure/prng.ts'
import type { Admission } from './admission.ts'
import type { Connector } from './connector.ts'
import { BODY_BYTES_MAX } from './frame.ts'
import type { LocalNode } from './handshake.ts'

/**
 * Writes a log line of at most 1 kB without secrets. A line that would repeat with every attempt is written once, until
 * the state changes.
 */
export type TransportLog = (level: 'info' | 'warn', line: string) => void

/** Limits of a TCP transport. */
export interface TcpLimits {
  /** Longest body of a frame, bytes. */
  readonly bodyBytesMax: number
  /** Messages to a peer are dropped while more than this many bytes to it are unsent. */
  readonly queueBytesMax: number
  /** Time for connecting and for the handshake, ms. Also for replacing a connection after the credentials changed. */
  readonly handshakeMs: number
  /** Interval of pings on each connection, ms. */
  readonly pingMs: number
  /**
   * Unanswered pings after which a connection is closed. They are counted and not timed, so that a stall of this process
   * does not close all its connections.
   */
  readonly silentPingsMax: number
  /** Shortest and longest wait before connecting again, ms. It doubles with each attempt; half of it is random. */
  readonly backoffMinMs: number
  readonly backoffMaxMs: number
  /** Wait after an attempt to replace a connection with old TLS keys has failed, ms. */
  readonly renewKeysRetryMs: number
  /** Accepted connections without a finished handshake. If there is one more, the oldest is closed. */
  readonly unauthenticatedMax: number
}

export const TCP_LIMITS: TcpLimits = {
  bodyBytesMax: BODY_BYTES_MAX,
  queueBytesMax: 16 * 1024 * 1024,
  handshakeMs: 5_000,
  pingMs: 1_000,
  silentPingsMax: 5,
  backoffMinMs: 50,
  backoffMaxMs: 1_000,
  renewKeysRetryMs: 600_000,
  unauthenticatedMax: 64,
}

/** What the parts of one TCP transport share. */
export interface TcpContext {
  readonly self: LocalNode
  readonly connector: Connector
  readonly admission: Admission
  /** number of connected nodes that are not in the list of members */
  readonly provisionalMembers: () => number
  readonly clock: Clock
  readonly prng: Prng
  readonly log: TransportLog
  readonly limits: TcpLimits
}
