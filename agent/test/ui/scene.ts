import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { agentUrl, type NodePlace, ROOT } from '../../../scripts/lib/layout.ts'
import { type Client, connect } from '../../src/sdk/client/client.ts'
import type { TestCluster } from '../whole-cluster/harness.ts'
import type { Tab } from './browser.ts'

/** What the flows share. */
export interface Scene {
  readonly tab: Tab
  readonly cluster: TestCluster
  /** another client of the cluster */
  readonly store: Client
  /** Opens a view of the page that a follower serves, and returns that follower. */
  open(view: string): Promise<NodePlace>
  /** Runs a line that begins with `raft-nginx`, as if it was pasted into a shell. */
  shell(line: string): Promise<string>
}

export function sceneOf(tab: Tab, cluster: TestCluster): Scene {
  const agents = cluster.nodes.map(agentUrl)
  return {
    tab,
    cluster,
    store: connect(agents, { timeoutMs: 60_000 }),
    async open(view) {
      const leader = await cluster.leader()
      const [follower = leader] = cluster.others(leader)
      await tab.page.goto(`${agentUrl(follower)}/ui/#/${view}`)
      return follower
    },
    async shell(line) {
      const program = [
        process.execPath,
        join(ROOT, 'agent/dist/cli/raft-nginx.js'),
        '--timeout=60',
        `--endpoint=${agents}`,
      ]
      const words = ['-c', line.replace(/^raft-nginx/, '"$@"'), 'sh', ...program]
      return (await promisify(execFile)('sh', words, { cwd: cluster.place.directory })).stdout
    },
  }
}
