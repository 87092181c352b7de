/** A member's part in the tree of edges. It opens no port and runs no timer unless it votes and the cluster has edges. */

import { randomBytes } from 'node:crypto'
import type { Cancel, Clock } from '../lib/os/clock.ts'
import type { Ledger } from '../platform/ledger.ts'
import type { Config } from '../platform/settings/config.ts'
import { VoterFeed } from '../server/edges/feed/voter-feed.ts'
import { Links } from '../server/edges/links/links.ts'
import { directoryOf } from '../server/edges/node/directory.ts'
import { openFeedPort } from '../server/edges/node/feed-port.ts'
import { feedKeyOf } from '../server/edges/roster/keys.ts'
import type { Roster } from '../server/edges/roster/roster.ts'
import type { AgentContext, AgentNode } from './agent-node.ts'

const RETRY_MS = 1_000

export interface MemberTree {
  readonly links: Links
  /** Sends the edges to other voters. Resolves when their requests are answered. */
  close(): Promise<void>
}

interface Parts {
  readonly agent: AgentNode
  readonly ledger: Ledger
  readonly roster: Roster
}

export function startMemberTree(
  config: Config,
  { clock, logger, peers }: AgentContext,
  { agent, ledger, roster }: Parts,
): MemberTree {
  const { node } = agent.http
  const { feed: addresses, childrenMax } = config.tree
  const directory = directoryOf(roster, agent.storage.configuredEngine)
  const host = { cluster: config.clusterName, name: config.nodeId, directory, clock, logger }
  const links = new Links({
    ...host,
    isEdge: false,
    key: () => feedKeyOf(config),
    dialMember: peers.dialTree(node),
    readBarrier: timeoutMs => node.readBarrier(timeoutMs),
  })
  peers.attachTree(links)
  let isClosed = false
  let stopFeeding: Cancel | null = null
  const shouldFeed = (): boolean => {
    const { id, members } = node.status()
    const votes = members.some(member => member.id === id && member.role === 'voter')
    return !isClosed && votes && roster.isInUse
  }
  const adjust = async (): Promise<void> => {
    const key = shouldFeed() ? await feedKeyOf(config) : null
    if (key === null || !shouldFeed()) {
      stopFeeding?.()
      stopFeeding = null
    } else if (stopFeeding === null && addresses !== null) {
      const seed = randomBytes(4).readUInt32LE()
      const feed = new VoterFeed({
        ...host,
        key,
        ledger,
        links,
        childrenMax,
        seed,
        node: agent.node.tap(),
        edgeCount: () => roster.size,
      })
      const closePort = openFeedPort({ links, listen: addresses.listen, clock, logger })
      stopFeeding = () => {
        closePort()
        void feed.stop()
      }
    }
  }
  // It fails while a snapshot replaces the data, or if the key cannot be read. `edges/roster/feed-keys.ts` logs why.
  const check = repeatedUntilDone(adjust, clock)
  const stopWatching = roster.onChange(() => void check())
  void check()
  return {
    links,
    async close() {
      isClosed = true
      stopWatching()
      await Promise.all([links.close(), check()])
    },
  }
}

/** The returned function never rejects. */
function repeatedUntilDone(task: () => Promise<void>, clock: Clock): () => Promise<void> {
  let cancelRetry: Cancel = () => {}
  const run = (): Promise<void> =>
    task().catch(() => {
      cancelRetry()
      cancelRetry = clock.after(RETRY_MS, () => void run())
    })
  return run
}
