/**
 * What visitors may use of one agent. Each limit is separate from that for the store's clients, or is only a part of it, so
 * visitors cannot lock those clients out.
 */
export const VISITOR_LIMITS = {
  /** The most connections from nginx. Each watcher has one. */
  connections: 16_384,
  headBytes: 64 * 1024,
  /** The bodies of one state machine's uploads: see ../agent/admission/uploads.ts. A reserve of half as much comes on top. */
  uploadsBytes: 32 * 2 ** 20,
  uploadWaitMs: 30_000,
  /** The uploads that the leader has read from other agents, for all machines. A reserve of half as much comes on top. */
  forwardedUploadsBytes: 96 * 2 ** 20,
  /** The largest command of a machine with a database, and the largest list for the leader, measured as JSON inside JSON. */
  commandsBytes: 12 * 2 ** 20,
  /** The memory for all bodies that are being read. */
  bodiesBytes: 32 * 2 ** 20,
  /**
   * How many long bodies are read at a time. A body counts once for each 512 KiB. With the reserve of 16 more, they take up to three
   * quarters of `bodiesBytes`.
   */
  longBodies: 32,
  /** The memory for all long responses that nginx has not taken yet. */
  repliesBytes: 128 * 2 ** 20,
  /** The visitors' part of the 32 MiB that each machine has for unanswered requests. `weightOf` gives the size of a request. */
  requestsBytes: 24 * 2 ** 20,
  /** Requests on their way to the leader, which the machines share equally. */
  leaderRequests: 128,
  leaderStreams: 64,
  authenticateMs: 10_000,
  leaderWaitMs: 7_000,
  leaderResponseMs: 20_000,
} as const
