/** What `edges/feed/` and `edges/node/` see of the connections of the tree. `links.ts` has the overview. */
import type { KeyObject } from 'node:crypto'
import type { Cancel, Clock } from '../../../lib/os/clock.ts'
import type { Logger } from '../../../lib/pure/logger.ts'

/** A voter or an edge, as the ledger or the roster has it. */
export interface TreeHost {
  readonly name: string
  /** Its public Ed25519 key: the 32 bytes in base64url, like `x` of a JWK. */
  readonly key: string
  /** Where it accepts children, `host:port`. Null: it feeds nobody. */
  readonly address: string | null
}

/** Who belongs to the tree, as far as this host has applied the log. */
export interface Directory {
  edge(name: string): TreeHost | null
  edgeNames(): readonly string[]
  /** The voters that have a feed key. */
  voters(): readonly TreeHost[]
  /** Calls `listener` after an edge or a voter was added, changed or removed. */
  onChange(listener: () => void): Cancel
}

/** Why a link has ended. The other end gets it too, and cannot tell whether it is true. */
export interface CloseReason {
  /**
   * For programs. `edges/feed/` may add its own to these:
   * - `lost`: the connection failed or fell silent
   * - `busy`: too many edges connect at once; try again later, or elsewhere
   * - `unknown`: the roster of the other end lacks this name and key. It may lag behind
   * - `removed`: this edge was removed from the roster just now
   * - `replaced`: the same edge has connected again
   * - `malformed`: one end broke the protocol or a limit
   * - `stopping`: the agent stops
   */
  readonly code: string
  /** For the log. */
  readonly message: string
}

/** `dial` has failed. */
export class LinkFailed extends Error {
  override readonly name = 'LinkFailed'
  readonly code: string

  constructor({ code, message }: CloseReason) {
    super(message)
    this.code = code
  }
}

/** Longest message from a parent. */
export const MESSAGE_DOWN_BYTES_MAX = 32 * 1024 * 1024
/** Longest message from a child. */
export const MESSAGE_UP_BYTES_MAX = 64 * 1024

/** If `onMessage` throws a `DecodeError`, the link closes as `malformed`. */
export interface LinkHandler {
  /** Messages arrive whole and in order. The bytes are not reused. */
  onMessage(message: Uint8Array): void
  /** `send` has returned false, and now there is room again. */
  onDrain?(): void
  /** Called once, whichever end has closed; never from within `close` or `send`. */
  onClose(reason: CloseReason): void
}

/** An authenticated connection between a child and its parent. It closes itself after 6 s of silence. */
export interface Link {
  /** The name of the other end. */
  readonly peer: string
  /** Measured when the link was opened. */
  readonly roundTripMs: number
  /** Nothing is delivered before this call. */
  listen(handler: LinkHandler): void
  /**
   * Queues a message of at least one byte. Does nothing once the link is closed.
   * @returns false: send no more until `onDrain`
   */
  send(message: Uint8Array): boolean
  /** Stops reading messages, so that `send` at the other end soon returns false. Those already read are still delivered. */
  pause(): void
  resume(): void
  /** Messages arrive before the reason, unless the other end is 256 KiB behind. Tunnels get a second to finish their requests. */
  close(reason: CloseReason): void
}

/** The links of one host. */
export interface FeedLinks {
  /**
   * For an edge: connects to a possible parent, which must have `parent.key`. Several links may be open, to compare them.
   * @throws LinkFailed, at the latest after 10 s
   */
  dial(parent: TreeHost): Promise<Link>
  /** Makes this link the one for tunnels, questions and notices, until it closes or another is chosen. */
  useAsParent(link: Link): void
  /** Gets each link that an edge of the roster opens to this host. One listener; it calls `listen` or `close`. */
  onChild(listener: (link: Link) => void): void
}

/** What the links of a voter and of an edge both need. */
export interface LinksOptions {
  readonly cluster: string
  readonly name: string
  /** This host's private Ed25519 key. The certificate for TLS is made from it. A function is called when it is first needed. */
  readonly key: KeyObject | (() => Promise<KeyObject>)
  readonly directory: Directory
  readonly clock: Clock
  readonly logger: Logger
}
