/** Three nodes of one build, whose sites each have two backends, a health check and no certificate. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { agentServer, agentStatus } from '../../lib/agent-server.ts'
import type { NodePlace } from '../../lib/layout.ts'
import { until } from '../../lib/until.ts'
import { send, timeOf, writeOf } from '../client.ts'
import { median } from '../figures.ts'
import { familyPssOf, threadUs } from '../host.ts'
import { writeRules } from '../rules/fleet.ts'
import type { Session } from '../session.ts'
import { ask } from '../sites/checks.ts'
import { command, type Fleet, gatewayOf, helperPids, startFleet } from '../sites/fleet.ts'
import { pidOf } from '../sites/plain.ts'
import { bannedAddress } from '../sites/rule-sets.ts'
import { Backends, type CheckCost, checkPath } from './backends.ts'
import { siteName } from './hosts.ts'

const KEY = 'probe'
const READ_GAP_MS = 50
const CHANGE_SECONDS = 120
/** The exit status of a change that is not yet active everywhere, or whose outcome is unknown. */
const UNCONFIRMED = 3
const ATTEMPTS = 4
const BANS = 21
const BAN_GAP_MS = 100

export class CheckedSites {
  readonly #session: Session
  readonly #fleet: Fleet
  readonly #backends: Backends
  #changes = 0
  #bans = 0

  private constructor(session: Session, fleet: Fleet, backends: Backends) {
    this.#session = session
    this.#fleet = fleet
    this.#backends = backends
  }

  /** @param build root of the checkout that the nodes run */
  static async start(session: Session, build: string): Promise<CheckedSites> {
    const backends = new Backends(session)
    await backends.start()
    const fleet = await startFleet(session, { build })
    await send(fleet.node.gatewayPort, writeOf({ [KEY]: 'value' }))
    return new CheckedSites(session, fleet, backends)
  }

  /** Returns when all gateways serve so many sites. */
  async apply(count: number): Promise<void> {
    const sites = Array.from({ length: count }, (_, at) => [
      siteName(at),
      { to: this.#backends.servers, check: checkPath(at), tls: 'off' },
    ])
    const file = join(this.#session.directory, 'sites.json')
    writeFileSync(file, JSON.stringify({ name: 'bench', sites: Object.fromEntries(sites) }))
    await this.#change(['apply', file, '--yes'])
    const host = siteName(count - 1)
    for (const node of this.#fleet.nodes) {
      const isServed = async () =>
        (await ask(portOf(node), { host }).catch(() => null))?.body === 'ok'
      await until(`${node.id} serves ${host}`, isServed, CHANGE_SECONDS * 1000)
    }
  }

  /** Changes a site that the file does not have, so that all gateways reload. */
  setSite(): Promise<void> {
    const options = ['--tls', 'off', '--header', `X-Change: ${++this.#changes}`]
    const to = ['--to', ...this.#backends.servers]
    return this.#change(['site', 'set', 'changed.example', ...to, ...options])
  }

  /** All backends refuse connections for this time, and then have a third of it to recover. */
  async failBackends(seconds: number): Promise<void> {
    await this.#backends.stop()
    await sleep(seconds * 1000)
    await this.#backends.start()
    await sleep((seconds * 1000) / 3)
  }

  costOfChecks(seconds: number): Promise<CheckCost> {
    return this.#backends.costOfChecks(this.#fleet.nodes.map(agentPidOf), seconds)
  }

  /** For each host, the proportional set size of each of our programs with its children, MiB. */
  memory(): Record<string, number>[] {
    return this.#fleet.nodes.map(node => {
      const programs = Object.entries(helperPids(node))
      return Object.fromEntries(programs.map(([name, pid]) => [name, familyPssOf(pid)]))
    })
  }

  /** The highest of all nodes. Each election raises it. */
  async term(): Promise<number> {
    const statuses = this.#fleet.nodes.map(node =>
      until(`${node.id} reports its status`, () => agentStatus(node)),
    )
    return Math.max(...(await Promise.all(statuses)).map(({ term }) => term))
  }

  /**
   * Reads a key from each agent during the work.
   * @returns the most CPU time that an agent's main thread used while one read waited, ms. Other load on the host hardly changes that
   */
  async longestReadDuring(work: () => Promise<void>): Promise<number> {
    let isDone = false
    let mostUs = 0
    const read = async (node: NodePlace): Promise<void> => {
      for (const pid = agentPidOf(node); !isDone; await sleep(READ_GAP_MS)) {
        const beforeUs = threadUs(pid)
        // A stalled agent may close an idle connection on which the read has just been sent.
        await send(node.httpPort, { path: `/key/${KEY}` }).catch(error => {
          console.error(`a read of ${node.id} has failed: ${error}`)
        })
        mostUs = Math.max(mostUs, threadUs(pid) - beforeUs)
      }
    }
    const worked = work().finally(() => {
      isDone = true
    })
    await Promise.all([worked, ...this.#fleet.nodes.map(read)])
    return mostUs / 1000
  }

  /** From the request to an agent until all gateways refuse the address: the median, ms. */
  async banMs(): Promise<number> {
    const { nodes } = this.#fleet
    const timesMs: number[] = []
    for (; timesMs.length < BANS; await sleep(BAN_GAP_MS)) {
      const id = bannedAddress(this.#bans++)
      const agent = nodes[this.#bans % nodes.length] as NodePlace
      const ban = async (): Promise<void> => {
        await writeRules(agent, [{ kind: 'deny', id, rule: {} }])
        await Promise.all(nodes.map(node => untilRefused(node, id)))
      }
      timesMs.push(await timeOf(ban))
    }
    return median(timesMs)
  }

  /** An election fails a change, or leaves it unconfirmed. It is counted, and must not end the measurement. */
  async #change(words: readonly string[], attempt = 1): Promise<void> {
    await command(this.#fleet.node, [...words, '--timeout', `${CHANGE_SECONDS}`]).catch(error => {
      if (attempt === ATTEMPTS) throw error
      console.error(`${words[0]}: exit status ${error.code}. ${error.stderr}`)
      return error.code === UNCONFIRMED ? undefined : this.#change(words, attempt + 1)
    })
  }
}

function agentPidOf(node: NodePlace): number {
  return pidOf(agentServer(node))
}

function portOf(node: NodePlace): number {
  return gatewayOf(node).ports.http1
}

function untilRefused(node: NodePlace, from: string): Promise<void> {
  const port = portOf(node)
  const isRefused = async () =>
    (await ask(port, { host: siteName(0), from }).catch(() => null))?.status === 403
  return until(`${node.id} refuses ${from}`, isRefused)
}
