import { CONNECTIONS_MAX } from '../../lib/os/sockets.ts'

/** Limits for the clients of one agent. Sizes in bytes, times in ms. */
export interface HttpLimits {
  readonly keyBytesMax: number
  readonly valueBytesMax: number
  /** for the body of one request */
  readonly bodyBytesMax: number
  /** for the bodies of all requests together, each from its first byte to the end of its response */
  readonly bodiesBytesMax: number
  /** for the long bodies of all responses together, each until its client has read it */
  readonly repliesBytesMax: number
  /** for the bodies that operators and joining nodes send */
  readonly operatorBodyBytesMax: number
  /** how long the leader's agent may take to answer a forwarded request; longer than a commit may take */
  readonly leaderAnswerMs: number
  /** for the pairs in the body of `POST /key` */
  readonly pairsMax: number
  /** how long a read with `X-Raft-Min-Index` may wait; below nginx's `proxy_read_timeout` of 15 s */
  readonly minIndexWaitMs: number
  /** how long a linearizable read may wait for a leader and its confirmation */
  readonly consistentWaitMs: number
  /** for the whole request head; a single header or the target may take half of it */
  readonly headBytesMax: number
  /** until the request head is complete; also closes connections on which nothing was ever sent */
  readonly headTimeoutMs: number
  /** until the whole request is complete */
  readonly requestTimeoutMs: number
  /** longer than nginx's upstream `keepalive_timeout` of 55 s, so that nginx closes idle connections first */
  readonly keepAliveMs: number
  /** for each listener: TCP and unix socket. Each watched query of a state machine takes one. */
  readonly connectionsMax: number
  /** for watches and blocking queries together */
  readonly watchersMax: number
  /** A client that reads nothing of its response for this long is disconnected. Watches have their own limit. */
  readonly sendStallMs: number
  /** how long `close()` lets running requests finish */
  readonly closeGraceMs: number
  /** how long before that responses already say `Connection: close`, so that clients leave by themselves */
  readonly closeDrainMs: number
}

/** Timeouts are checked once a second, so a slow client is disconnected after 10 s at most. */
export const HTTP_LIMITS: HttpLimits = {
  keyBytesMax: 512,
  valueBytesMax: 512 * 1024,
  bodyBytesMax: 1024 * 1024,
  bodiesBytesMax: 64 * 1024 * 1024,
  repliesBytesMax: 256 * 1024 * 1024,
  operatorBodyBytesMax: 16 * 1024,
  leaderAnswerMs: 15_000,
  pairsMax: 1000,
  minIndexWaitMs: 5000,
  consistentWaitMs: 7000,
  headBytesMax: 16 * 1024,
  headTimeoutMs: 8000,
  requestTimeoutMs: 8900,
  keepAliveMs: 75_000,
  connectionsMax: CONNECTIONS_MAX,
  watchersMax: 2048,
  sendStallMs: 30_000,
  closeGraceMs: 1200,
  closeDrainMs: 150,
}
