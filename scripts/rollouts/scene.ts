/** Real gateways with a site under load, and the mistakes that stages have to catch. */
import { once } from 'node:events'
import { Agent, createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as pause } from 'node:timers/promises'
import { sendRequest } from '../../agent/src/lib/os/http-request.ts'
import type { RolloutList } from '../../agent/src/sites/model/stages/api-types.ts'
import { type Ran, run } from '../../agent/test/cli/harness.ts'
import {
  CALM,
  type Owner,
  startCluster,
  type TestCluster,
} from '../../agent/test/whole-cluster/harness.ts'
import { agentUrl, type NodePlace } from '../lib/layout.ts'
import { kill, start } from '../lib/operations.ts'
import { until } from '../lib/until.ts'
import type { Visit } from './noise.ts'

export const SITE = 'shop.example'

export interface SceneOptions {
  readonly gateways: number
  /** The visits of the next second, for each gateway. */
  visits(): readonly (readonly Visit[])[]
}

export interface Outcome {
  readonly ran: Ran
  /** the gateways at which a visitor did not get what the backend would have given */
  readonly harmed: readonly string[]
  readonly harmedRequests: number
  /** from the first such response to the last */
  readonly harmSeconds: number
  /** whether all visitors are served again */
  readonly isGone: boolean
}

export class Scene {
  readonly cluster: TestCluster
  /** the address of the site's server */
  readonly server: string
  requests = 0
  readonly #owner: Owner
  readonly #agent = new Agent({ keepAlive: true })
  #harms: { readonly node: string; readonly at: number }[] = []

  static async start(owner: Owner, { gateways, visits }: SceneOptions): Promise<Scene> {
    const shape = { nodes: gateways, peers: 'tls', compiler: 'auto' } as const
    const cluster = await startCluster(owner, shape, CALM)
    const scene = new Scene(owner, cluster, await startBackend(owner))
    // On a busy host the reloads take longer than the command waits.
    const line = `site set ${SITE} --no-tls --to ${scene.server}`
    await until('the site is served', async () => (await scene.cli(line)).code === 0)
    const timer = setInterval(() => scene.#send(visits()), 1_000)
    owner.teardown(() => clearInterval(timer))
    return scene
  }

  private constructor(owner: Owner, cluster: TestCluster, server: string) {
    this.#owner = owner
    this.cluster = cluster
    this.server = server
    owner.teardown(() => this.#agent.destroy())
  }

  cli(line: string): Promise<Ran> {
    const endpoints = this.cluster.nodes.map(agentUrl).join()
    return run(['-e', endpoints, '--timeout', '60', ...line.split(' ')])
  }

  async newest(): Promise<RolloutList['rollouts'][number] | undefined> {
    return (JSON.parse((await this.cli('rollout list --json')).stdout) as RolloutList).rollouts[0]
  }

  /** By name, a command for each. @param lateSeconds after so long the last one's server fails */
  async mistakes(lateSeconds: number): Promise<Record<string, string>> {
    const closed = await listen(createServer())
    const late = await startBackend(this.#owner, lateSeconds)
    closed.server.close()
    return {
      'a wrong port': `site set ${SITE} --to ${closed.address} --force`,
      'a redirect of everything': `redirect set ${SITE}/* https://other.example/`,
      'a ban of everybody': 'deny add 0.0.0.0/0 --everyone',
      'a limit far too low': 'limit set all --rate 1/m --burst 0',
      'a server that fails late': `site set ${SITE} --to ${late}`,
    }
  }

  /** Runs a command that should be withdrawn. @param killsLeader as soon as a gateway has the change */
  async attempt(line: string, killsLeader = false): Promise<Outcome> {
    const { id: last = 0 } = (await this.newest()) ?? {}
    this.#harms = []
    const running = this.cli(line)
    const killed = killsLeader ? await this.#killLeaderAfter(last) : null
    const ran = await running
    // Responses of before are still on their way.
    await pause(1_000)
    const harms = [...this.#harms]
    await pause(2_000)
    const isGone = this.#harms.length === harms.length
    if (killed) await start(this.cluster.place, killed)
    const harmed = [...new Set(this.#harms.map(({ node }) => node))]
    const harmSeconds = ((harms.at(-1)?.at ?? 0) - (harms[0]?.at ?? 0)) / 1000
    return { ran, harmed, harmedRequests: this.#harms.length, harmSeconds, isGone }
  }

  async #killLeaderAfter(last: number): Promise<NodePlace> {
    await until('a gateway has the change, or it is withdrawn', async () => {
      await pause(200)
      const rollout = await this.newest()
      if (rollout === undefined || rollout.id <= last) return false
      return rollout.gateways.length > 0 || rollout.state === 'withdrawn'
    })
    const leader = await this.cluster.leader()
    await kill(leader)
    return leader
  }

  #send(visits: readonly (readonly Visit[])[]): void {
    for (const [at, node] of this.cluster.nodes.entries()) {
      for (const [turn, visit] of (visits[at] ?? []).entries())
        setTimeout(() => this.#visit(node, visit), (1000 * turn) / (visits[at]?.length ?? 1))
    }
  }

  async #visit({ id, host, sitePorts }: NodePlace, { status, ms }: Visit): Promise<void> {
    const to = { host, port: sitePorts?.http ?? 0, headers: { Host: SITE }, agent: this.#agent }
    const request = { ...to, path: `/${status}/${ms}`, timeoutMs: 20_000, bytesMax: 1e5 }
    // A reload closes idle connections, and browsers then try again.
    const response = await sendRequest(request).catch(() => null)
    this.requests++
    if (response && response.status !== status)
      this.#harms.push({ node: id, at: performance.now() })
  }
}

/** It answers `/STATUS/MS`. @param failsAfter seconds from its first visitor on */
async function startBackend(owner: Owner, failsAfter = Infinity): Promise<string> {
  let failsAt: number | undefined
  const { server, address } = await listen(
    createServer(({ url = '' }, response) => {
      const [isVisit, status = 200, ms = 0] = /^\/(\d{3})\/(\d+)$/.exec(url) ?? []
      if (isVisit) failsAt ??= performance.now() + 1000 * failsAfter
      const own = performance.now() >= (failsAt ?? Infinity) ? 503 : Number(status)
      setTimeout(() => response.writeHead(own).end(), Number(ms))
    }),
  )
  // Longer than nginx keeps a connection, so that no request meets one that is closing.
  server.keepAliveTimeout = 120_000
  owner.teardown(() => server.close().closeAllConnections())
  return address
}

async function listen(server: Server): Promise<{ server: Server; address: string }> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return { server, address: `127.0.0.1:${(server.address() as AddressInfo).port}` }
}
