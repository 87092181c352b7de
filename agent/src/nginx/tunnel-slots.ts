/** The names that nginx, the agent and the relay use for tunnels. None is longer than the forwarder's socket. */

/** Number of servers to which one gateway can keep connections through its relay. */
export const TUNNEL_SLOTS = 128

/** Settings of each upstream that stands for one server of a pool. */
const POOL_KEEPALIVE = 'keepalive 64; keepalive_requests 100000;'

/** @param socket the agent's socket */
export function tunnelPath(socket: string, slot: number): string {
  return `${socket}.t${slot}`
}

/** One `upstream` block for each slot. */
export function tunnelUpstreams(socket: string): string {
  const block = (slot: number): string =>
    `upstream raft_tunnel_${slot} { server unix:${tunnelPath(socket, slot)}; ${POOL_KEEPALIVE} }`
  return Array.from({ length: TUNNEL_SLOTS }, (_, slot) => block(slot)).join('\n')
}
