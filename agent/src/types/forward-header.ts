/**
 * With this header and a token, a follower forwards a write to the leader in place of responding with 421. The command sends
 * it if its token may not go to the leader's port by plain HTTP.
 */
export const FORWARD_HEADER = 'X-Raft-Forward'
