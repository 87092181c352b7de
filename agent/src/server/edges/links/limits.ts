/** What one neighbour may open and send. `agent/docs/reference/limits.md` states them. */

import type { Rate } from '../../../lib/pure/allowance.ts'
import {
  ANSWER_BYTES_MAX,
  MERGED_BYTES_MAX,
  NOTICE_BYTES_MAX,
} from '../../../platform/gather/tree.ts'
import type { ConnectionLimits } from './connection.ts'
import { OVERHEAD_BYTES } from './requests.ts'

export interface ChildLimits extends ConnectionLimits {
  readonly tunnels: Rate
  readonly noticeBytes: Rate
}

/** A child that the roster gives no address. */
export const LEAF: ChildLimits = {
  streams: 64,
  messageBytes: ANSWER_BYTES_MAX + OVERHEAD_BYTES,
  tunnels: { perSecond: 10, burst: 32 },
  noticeBytes: { perSecond: 2 * NOTICE_BYTES_MAX, burst: 4 * NOTICE_BYTES_MAX },
}

/** A child that may feed, and so speaks for many. */
export const FEEDER: ChildLimits = {
  streams: 1_024,
  messageBytes: MERGED_BYTES_MAX + OVERHEAD_BYTES,
  tunnels: { perSecond: 100, burst: 512 },
  noticeBytes: { perSecond: 8 * NOTICE_BYTES_MAX, burst: 16 * NOTICE_BYTES_MAX },
}

/** A shorter notice counts as this many bytes. */
export const NOTICE_COST_MIN = 4_096

/** A parent sends only questions and notices. */
export const PARENT: ConnectionLimits = {
  streams: FEEDER.streams,
  messageBytes: FEEDER.messageBytes,
}

/** A connection between two members. */
export const MEMBER: ConnectionLimits = { streams: 4_096, messageBytes: 4 * MERGED_BYTES_MAX }

/** Each stream is one HTTP connection. A burst of writes at an edge takes one for each. */
export const TUNNEL: ConnectionLimits = { streams: 4_096, messageBytes: MEMBER.messageBytes }

/** Open links of one edge to one parent: the one in use, and a newer one while the parent still believes in the older. */
export const LINKS_PER_EDGE = 2
/** Open tunnels between one edge and one voter. */
export const TUNNELS_PER_HOST = 8
/** Tiers of edges that a tunnel passes at most. It ends a loop that a stolen feeder has made. */
export const DEPTH_MAX = 8
/** Questions for all edges that edges may ask of one voter. */
export const QUESTIONS_FROM_EDGES: Rate = { perSecond: 10, burst: 50 }
