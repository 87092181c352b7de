/**
 * Decides whether a read that runs a user's state machine is sent again. Pure: runs in nginx and in tests under Node.
 *
 * Such a read may be what has ended or blocked an agent, so it must not go from one agent to the next. But an agent that is
 * killed for another reason also leaves reads unanswered. Those are young, whereas a query needs time to use up the memory.
 * So a read is repeated once, if the agent on this host has failed at once. Its route may then run no command.
 */

/** nginx's variables `$upstream_addr`, `_status`, `_bytes_sent` and `_response_time`: lists with an item for each attempt. */
export interface Attempts {
  readonly addresses: string
  readonly statuses: string
  readonly bytesSent: string
  readonly seconds: string
}

interface LostAttempt {
  readonly wasRelayed: boolean
  readonly seconds: number
}

const AT_ONCE_SECONDS = 0.25
/** The end of the path of the relay's socket. */
const RELAY = /\.away$/
const SEPARATOR = /, | : /

/** The attempts that were sent and got no response. */
export function lostAttempts(attempts: Attempts): LostAttempt[] {
  const addresses = attempts.addresses.split(SEPARATOR)
  const bytesSent = attempts.bytesSent.split(SEPARATOR)
  const seconds = attempts.seconds.split(SEPARATOR)
  const lost: LostAttempt[] = []
  attempts.statuses.split(SEPARATOR).forEach((status, at) => {
    if ((status !== '502' && status !== '504') || !(Number(bytesSent[at]) > 0)) return
    lost.push({ wasRelayed: RELAY.test(addresses[at] || ''), seconds: Number(seconds[at]) })
  })
  return lost
}

export function mayRepeatMachineRead(attempts: Attempts): boolean {
  const lost = lostAttempts(attempts)
  return lost.length <= 1 && lost.every(each => !each.wasRelayed && each.seconds < AT_ONCE_SECONDS)
}
