/** Longest notice, bytes. */
export const NOTICE_BYTES_MAX = 4096

/**
 * First byte of each kind of notice that nodes send to each other outside of the Raft log. Every part of the node sees all
 * notices and ignores those of other kinds, as every release does with those that it does not know.
 */
export const NOTICE = {
  stateHashReport: 1,
  featureLevel: 2,
  stateHashQuestion: 3,
  stateHashAnswer: 4,
  address: 5,
  limitCosts: 6,
  limitDebts: 7,
  ruleHits: 8,
  ruleZone: 12,
  voterKeys: 13,
  leaderIncarnation: 14,
  stateCheckRequest: 15,
  clockQuestion: 16,
  clockAnswer: 17,
  logSamples: 22,
  logShipped: 20,
  feedKey: 21,
  withoutNginx: 40,
  treeCounts: 30,
  sqliteVersion: 41,
} as const
