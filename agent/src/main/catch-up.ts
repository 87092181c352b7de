import { setTimeout as pause } from 'node:timers/promises'
import { hasListener, relaySocketPath } from '../lib/os/sockets.ts'
import type { Config } from '../platform/settings/config.ts'
import type { NodeStatus } from '../store/api/node-api.ts'

/** If no leader is heard for this long, other agents can hardly answer better than this one. */
const LEADERLESS_MS = 1_000
const CATCH_UP_MS = 5_000
const POLL_MS = 5

/** Whether the nginx of this host can ask other agents, through its relay. */
export async function hasRelay({ server: { socket } }: Config): Promise<boolean> {
  return socket !== null && hasListener(relaySocketPath(socket)).catch(() => false)
}

/**
 * Resolves when a node that has just started should take its gateway's requests back from the relay. Before it has caught
 * up, reads would go back in time to the moment at which it stopped.
 */
export async function catchUp(status: () => Pick<NodeStatus, 'ready' | 'leader'>): Promise<void> {
  const begin = performance.now()
  for (;;) {
    const { ready, leader } = status()
    const limitMs = leader === null ? LEADERLESS_MS : CATCH_UP_MS
    if (ready || performance.now() - begin >= limitMs) return
    await pause(POLL_MS)
  }
}
