/**
 * The agents of the counter run: starts and kills them, and checks that none exits by itself
 * without being told to.
 */

import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import type { FaultPoint, PlannedCrash } from '../../agent/src/store/node/fault-points.ts'
import type { TestCluster } from '../../agent/test/whole-cluster/harness.ts'
import { agentPid, newestLeader, startAgent } from '../lib/agent-server.ts'
import type { NodePlace } from '../lib/layout.ts'
import { parseLogLine } from '../lib/log-tail.ts'
import { kill, stop } from '../lib/operations.ts'
import type { Started } from '../lib/processes.ts'
import { until } from '../lib/until.ts'
import type { Disks } from './disks.ts'

/** pino's level of the message with which an agent stops */
const FATAL = 60

interface Life {
  readonly started: Started
  /** where the agent was told to kill itself */
  readonly crash: PlannedCrash | null
}

export interface FleetOptions {
  readonly cluster: TestCluster
  /** null: killed agents keep unsynced data */
  readonly disks: Disks | null
  /** environment of agents that are started again */
  readonly env: Readonly<Record<string, string>>
  readonly onViolation: (text: string) => void
}

export class Fleet {
  readonly cluster: TestCluster
  /** agents that ended by SIGKILL, by this class or by themselves */
  kills = 0
  /** number of crashes at each fault point */
  readonly reached = new Map<FaultPoint, number>()
  /** number of power cuts */
  cuts = 0
  readonly #disks: Disks | null
  readonly #env: Readonly<Record<string, string>>
  readonly #onViolation: (text: string) => void
  readonly #lives = new Map<string, Life>()
  /** ids of agents that are meant to be stopped */
  readonly #down = new Set<string>()

  constructor({ cluster, disks, env, onViolation }: FleetOptions) {
    this.cluster = cluster
    this.#disks = disks
    this.#env = env
    this.#onViolation = onViolation
  }

  get running(): readonly NodePlace[] {
    return this.cluster.nodes.filter(node => agentPid(node) !== null)
  }

  /** Agents that will kill themselves at a fault point. */
  get armed(): readonly NodePlace[] {
    return this.running.filter(node => this.#crashOf(node) !== null)
  }

  /** The fault points of these agents. */
  get planned(): readonly FaultPoint[] {
    return this.running.flatMap(node => this.#crashOf(node)?.point ?? [])
  }

  /** Agents that do not run. Reports a failure for those that exited without reason. */
  async down(): Promise<readonly NodePlace[]> {
    const gone = this.cluster.nodes.filter(node => agentPid(node) === null)
    for (const node of gone) if (!this.#down.has(node.id)) await this.#ended(node)
    return gone
  }

  leader(): Promise<NodePlace | null> {
    return newestLeader(this.running)
  }

  /**
   * Sends SIGKILL to the agents at the same moment. With `disks`, their power is cut first.
   * @param lingerMs how long the agents continue without a working disk
   */
  async kill(nodes: readonly NodePlace[], lingerMs = 0): Promise<void> {
    const victims = nodes.filter(node => agentPid(node) !== null)
    // An agent without a disk may exit before it is killed. That is correct behaviour.
    if (this.#disks !== null) for (const node of victims) this.#down.add(node.id)
    if (this.#disks !== null) {
      await this.#disks.cut(victims.map(({ dataDirectory }) => dataDirectory))
      await sleep(lingerMs)
    }
    await Promise.all(
      victims.map(async node => {
        const killed = await kill(node)
        if (killed) this.kills += 1
        if (killed) this.#down.add(node.id)
        await this.#repower(node)
      }),
    )
  }

  /** Sends SIGTERM. */
  async stop(node: NodePlace): Promise<void> {
    if (agentPid(node) === null) return
    const how = await stop(node)
    this.#down.add(node.id)
    if (how === 'killed') this.#onViolation(`${node.id} did not exit after SIGTERM`)
  }

  async start(node: NodePlace, crash: PlannedCrash | null = null): Promise<void> {
    const fail = crash === null ? {} : { RAFT_NGINX_FAIL: `${crash.point}:kill@${crash.at}` }
    const env = { ...this.#env, ...fail }
    this.#lives.set(node.id, { started: await startAgent(node, env), crash })
    this.#down.delete(node.id)
  }

  /** Call this after a node was removed and added again. */
  forget(node: NodePlace): void {
    this.#lives.delete(node.id)
    this.#down.delete(node.id)
  }

  #crashOf({ id }: NodePlace): PlannedCrash | null {
    return this.#lives.get(id)?.crash ?? null
  }

  /** Mounts the disk again. Unsynced data is lost. */
  async #repower({ dataDirectory }: NodePlace): Promise<void> {
    if (this.#disks === null) return
    await this.#disks.restore(dataDirectory)
    this.cuts += 1
  }

  async #ended(node: NodePlace): Promise<void> {
    this.#down.add(node.id)
    const life = this.#lives.get(node.id)
    const how = await endOf(life?.started)
    if (how === 'signal SIGKILL' && life !== undefined && life.crash !== null) {
      const { point } = life.crash
      this.kills += 1
      this.reached.set(point, (this.reached.get(point) ?? 0) + 1)
      await this.#disks?.cut([node.dataDirectory])
      await this.#repower(node)
      return
    }
    this.#onViolation(`the agent of ${node.id} exited unexpectedly, ${how}: ${lastFatal(node)}`)
  }
}

async function endOf(started: Started | undefined): Promise<string> {
  if (started === undefined) return 'exit status unknown'
  return until('the exit status is known', started.ended)
}

function lastFatal({ agentLog }: NodePlace): string {
  const lines = readFileSync(agentLog, 'utf8').trimEnd().split('\n')
  const events = lines.flatMap(line => parseLogLine(line) ?? [])
  return events.findLast(({ level }) => level >= FATAL)?.msg ?? `see ${agentLog}`
}
