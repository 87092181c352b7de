/** What `agent.ts` needs of this agent's node, be it a member (`member.ts`) or an edge (`edge.ts`). */
import type { Logger } from 'pino'
import type { Clock } from '../lib/os/clock.ts'
import { hasListener, relaySocketPath } from '../lib/os/sockets.ts'
import { waitFor } from '../lib/os/wait.ts'
import type { Config } from '../platform/settings/config.ts'
import type { Agent } from '../server/feature.ts'
import type { Forwarder } from '../server/forwarder/forwarder.ts'
import type { HttpOptions, HttpServer } from '../server/http/server.ts'
import type { NodeStatus } from '../store/api/node-api.ts'
import type { FaultPointHook } from '../store/node/fault-points.ts'

export interface Process {
  readonly clock: Clock
  readonly logger: Logger
  /** Ends the process at a fault point; only in tests. */
  readonly reach: FaultPointHook
}

export interface RunningNode {
  readonly core: Omit<
    Agent,
    | 'config'
    | 'version'
    | 'clock'
    | 'logger'
    | 'stopping'
    | 'acknowledged'
    | 'gather'
    | 'siteManager'
  >
  /** What depends on the state machine. */
  readonly http: Pick<HttpOptions, 'engine' | 'changeFeed'>
  /** Null if nginx sends writes to the leader itself. */
  readonly forwarder: Forwarder | null
  /** Called once the HTTP server listens. */
  serve(http: HttpServer): void
  /** A leader lets another node take over. All else goes on. Null on an edge. */
  readonly resign: (() => Promise<void>) | null
  /** The first step of stopping: it resigns, and no new peer is accepted. */
  leave(): Promise<void>
  /** Lets no request wait for a leader. Resolves when other agents have closed their streams, or after `graceMs`. */
  finish(graceMs: number): Promise<void>
  /** The last step. */
  stop(): Promise<void>
}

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
  await waitFor({
    first: status(),
    read: async () => status(),
    waitMs: ({ ready, leader }) => {
      if (ready) return 0
      return leader === null ? LEADERLESS_MS : CATCH_UP_MS
    },
    pollMs: POLL_MS,
  })
}
