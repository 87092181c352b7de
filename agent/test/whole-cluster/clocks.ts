import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readdirSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { agentStatus, startAgent } from '../../../scripts/lib/agent-server.ts'
import { agentUrl, type NodePlace, ROOT, type Shape } from '../../../scripts/lib/layout.ts'
import { stop } from '../../../scripts/lib/operations.ts'
import { until } from '../../../scripts/lib/until.ts'
import type { Answer } from './client.ts'
import { CALM, startCluster, type TestCluster, temporaryDirectory } from './harness.ts'

/** @returns null if libfaketime is not installed */
function library(): string | null {
  for (const folder of readdirSync('/usr/lib')) {
    const file = join('/usr/lib', folder, 'faketime/libfaketimeMT.so.1')
    if (existsSync(file)) return file
  }
  return null
}

const CLI = join(ROOT, 'agent/dist/cli/raft-nginx.js')
const LIBRARY = library()
export const skip = LIBRARY === null ? 'not run: libfaketime is missing' : false

/**
 * A cluster whose agents have their own wall clocks. Monotonic clocks stay correct, as on a host
 * whose clock is set.
 */
export class Clocks {
  readonly cluster: TestCluster
  readonly #directory: string

  private constructor(cluster: TestCluster, directory: string) {
    this.cluster = cluster
    this.#directory = directory
  }

  static async start(t: Test, shape: Partial<Shape> = { nginx: false }): Promise<Clocks> {
    const cluster = await startCluster(t, shape, CALM)
    const clocks = new Clocks(cluster, temporaryDirectory(t))
    for (const node of cluster.nodes) await clocks.boot(node, 0)
    await cluster.leader()
    return clocks
  }

  /** Sets the difference between the node's wall clock and the host's. */
  set(node: NodePlace, offsetS: number): void {
    // libfaketime may read this file at any moment, so replace it atomically.
    const file = this.#file(node)
    writeFileSync(`${file}.new`, `${offsetS < 0 ? '' : '+'}${offsetS}\n`)
    renameSync(`${file}.new`, file)
  }

  /** Like `set`, and waits until the agent sees it. */
  async jump(node: NodePlace, offsetS: number): Promise<void> {
    this.set(node, offsetS)
    await until('the clock has jumped', async () => {
      const seenS = ((await wallMs(this.cluster, node)) - Date.now()) / 1000
      return Math.abs(seenS - offsetS) < 60
    })
  }

  /** Restarts the agent with this clock. */
  async boot(node: NodePlace, offsetS: number): Promise<void> {
    await stop(node)
    this.set(node, offsetS)
    await startAgent(node, this.#environment(node))
    await until(`${node.id} is ready again`, async () => (await agentStatus(node))?.ready === true)
  }

  /** Runs `raft-nginx` with the node's clock, whatever its exit status is. */
  async type(node: NodePlace, ...args: readonly string[]): Promise<void> {
    const line = [CLI, '--endpoint', agentUrl(node), ...args]
    const env = { ...process.env, ...this.#environment(node) }
    await once(spawn(process.execPath, line, { env, stdio: 'ignore' }), 'close')
  }

  put(node: NodePlace, path: string, body = ''): Promise<Answer> {
    return this.cluster.agent(node).ask({ method: 'PUT', path, body })
  }

  #environment(node: NodePlace): Record<string, string> {
    return {
      LD_PRELOAD: LIBRARY ?? '',
      FAKETIME_TIMESTAMP_FILE: this.#file(node),
      FAKETIME_CACHE_DURATION: '1',
      FAKETIME_DONT_FAKE_MONOTONIC: '1',
    }
  }

  #file({ id }: NodePlace): string {
    return join(this.#directory, id)
  }
}

/** The current time according to the agent, ms since 1970. */
async function wallMs(cluster: TestCluster, node: NodePlace): Promise<number> {
  const { headers } = await cluster.agent(node).get('/livez')
  return Date.parse(String(headers.date))
}
