/** On a write of rules, sites or pools: the JSON of a `Staging`, which may be percent-encoded. */
export const STAGING_HEADER = 'X-Raft-Staging'
