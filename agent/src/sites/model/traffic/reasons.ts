/** The reason codes of the guard that replays recent requests against a change: sites/explain/replay.ts. */

/** A name, HTTPS or a path that visitors use goes away. */
export const TRAFFIC_DROPPED = 'TRAFFIC_DROPPED'
/** Requests would get another outcome for any other reason. Operators often intend that, so strict mode accepts it. */
export const TRAFFIC_AFFECTED = 'TRAFFIC_AFFECTED'
