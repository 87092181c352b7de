/**
 * The tree of edges, as features see it (`Agent.tree`); `edges/` implements it. No feature sends a request to each edge:
 * gather.ts sends one question down the tree, and each tier merges the responses.
 *
 * Feeders see questions, responses and notices, and a stolen feeder can invent them. So a question must change nothing, a response
 * must hold no secret, and `parse` must bound what it accepts. For anything else a voter sends a request to one edge with
 * `Gather.ask`, which is encrypted from end to end.
 */
import type { TLSSocket } from 'node:tls'
import type { SendToAgent } from '../agent-client.ts'

/** In TLS's ALPN extension: a host that asks to become an edge. On the wire. */
export const JOIN_PROTOCOL = 'raft-nginx-join'

/** A kind of question. Questions and responses travel as JSON. */
export interface TreeTopic<Question, Answer> {
  /** On the wire: never change it. */
  readonly name: string
  /** Checks a question that has arrived. @throws if it is malformed */
  question(json: unknown): Question
  /**
   * The response of this edge; members give none. If it throws or takes longer than `withinMs`, the edge counts as silent.
   * It may use that time to wait, for example until a change is active.
   */
  own(question: Question, withinMs: number): Answer | Promise<Answer>
  /**
   * Checks what a child has sent for the edges `names`: itself and those below it.
   * @throws if it is malformed or too much for them; they then count as silent
   */
  parse(json: unknown, names: readonly string[]): Answer | Promise<Answer>
  /** Makes one response of two or more. The result is merged again at the next tier. */
  merge(answers: readonly Answer[], question: Question): Answer | Promise<Answer>
  /** While it is true, this host passes the responses to others' questions on unmerged, as if it lacked the topic. */
  isAway?(): boolean
}

export interface TreeResult<Answer> {
  /** Null if no edge has answered. */
  readonly value: Answer | null
  /** The edges whose responses are in `value`, in order. */
  readonly answered: readonly string[]
  /** The other edges of the roster, in order. */
  readonly silent: readonly string[]
}

/**
 * Asks all edges. Resolves when all that are connected have answered, at the latest after `timeoutMs` (at most 30 s), and never
 * rejects. Each tier keeps a round trip and 100 ms of that time for itself, so give it 2 s or more.
 */
export type AskTree<Question, Answer> = (
  question: Question,
  timeoutMs: number,
) => Promise<TreeResult<Answer>>

/** Where an edge hangs in the tree. */
export interface TreePosition {
  readonly parent: string
  /** The voter at the top of its branch. */
  readonly root: string
  /** 1: its parent is a voter. */
  readonly depth: number
  /** To its parent. */
  readonly roundTripMs: number
}

/** Messages between neighbours in the tree. They are dropped while a link is down or congested, and nobody confirms them. */
export interface Notices {
  /** Does nothing on a member. */
  toParent(notice: Uint8Array): void
  toChild(name: string, notice: Uint8Array): void
  toChildren(notice: Uint8Array): void
}

export interface NoticeListener {
  fromParent?(notice: Uint8Array): void
  /** @param feeds whether the roster lets this child have children, so that it may report for more than itself */
  fromChild?(notice: Uint8Array, child: { readonly name: string; readonly feeds: boolean }): void
}

/** Longest notice, and longest question as JSON. */
export const NOTICE_BYTES_MAX = 256 * 1024
/** Longest response as JSON, of an edge that has no children. */
export const ANSWER_BYTES_MAX = 1024 * 1024
/** The same for a feeder. */
export const MERGED_BYTES_MAX = 8 * ANSWER_BYTES_MAX

export interface Tree {
  /** Whether this host is an edge. Otherwise it is a member. */
  readonly isEdge: boolean
  /** Whether the roster has an edge. */
  hasEdges(): boolean
  /** Those of the roster, connected or not. @throws while a snapshot replaces the data */
  edgeNames(): readonly string[]
  inRoster(name: string): boolean
  /** Null on a member, and on an edge that is not connected. */
  parent(): string | null
  /** The edges that this host feeds now. */
  children(): readonly string[]
  /** For gather.ts. Lets this host answer and merge questions of a topic. A feeder that lacks the topic passes responses on unmerged. */
  topic<Question, Answer>(topic: TreeTopic<Question, Answer>): AskTree<Question, Answer>
  /** Sends a request through a tunnel: from a voter to one edge, or from an edge to a voter. */
  readonly send: SendToAgent
  /** The edges that are connected now, by name. Only feeders are asked. Null: this edge is cut off, and cannot tell. */
  positions(timeoutMs: number): Promise<ReadonlyMap<string, TreePosition> | null>
  /** @param channel on the wire: never change it. One listener for each */
  notices(channel: string, listener: NoticeListener): Notices
  /**
   * Gets each connection to a voter's feed port that speaks `JOIN_PROTOCOL`, after its TLS handshake. The other end has proven
   * nothing, so the listener has to limit its time and its bytes.
   */
  onApplicant(listener: (socket: TLSSocket) => void): void
}

/** Where a voter sends a request for one edge, with `Tree.send`. */
export function edgeAddress(name: string): { readonly id: string; readonly address: string } {
  return { id: name, address: name }
}

export const NO_RESULT: TreeResult<never> = { value: null, answered: [], silent: [] }

/** The tree of a cluster that cannot have edges. */
export const NO_TREE: Tree = {
  isEdge: false,
  hasEdges: () => false,
  edgeNames: () => [],
  inRoster: () => false,
  parent: () => null,
  children: () => [],
  topic: () => async () => NO_RESULT,
  positions: async () => new Map(),
  onApplicant: () => {},
  send: () => Promise.reject(new Error('the cluster has no edges')),
  notices: () => ({ toParent: () => {}, toChild: () => {}, toChildren: () => {} }),
}
