/** What visitors may use of one agent. All of it is apart from what the store's clients use, or only a share of that. */
export const VISITOR_LIMITS = {
  /** From nginx. Each watcher has one. */
  connections: 16_384,
  headBytes: 64 * 1024,
  /** With its head, a request must fit into one request to the leader. */
  bodyBytes: 512 * 1024,
  /** For a list of commands that a route sends to the leader, as JSON inside JSON. One command may have 4 MiB. */
  commandsBytes: 12 * 2 ** 20,
  /** For the bodies that are being read. */
  bodiesBytes: 32 * 2 ** 20,
  /** That are read at a time. With their reserve, they take three quarters of `bodiesBytes`. */
  longBodies: 32,
  /** For the long responses that nginx has not taken yet. */
  repliesBytes: 128 * 2 ** 20,
  /** For the unanswered requests to each module, which takes 32 MiB in all. `weightOf` says what a request counts as. */
  requestsBytes: 24 * 2 ** 20,
  /** Requests on their way to the leader, which the modules share equally. */
  leaderRequests: 128,
  leaderStreams: 64,
  authenticateMs: 10_000,
  leaderWaitMs: 7_000,
  leaderResponseMs: 20_000,
} as const
