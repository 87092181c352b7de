/**
 * The agents of a run: starts and stops them, and decides whether an agent was allowed to exit by
 * itself.
 */

import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import type { TestCluster } from '../../../agent/test/whole-cluster/harness.ts'
import { agentPid, agentStatus, newestLeader, startAgent } from '../../lib/agent-server.ts'
import { hostsOf, type NodePlace } from '../../lib/layout.ts'
import { parseLogLine } from '../../lib/log-tail.ts'
import { kill, stop } from '../../lib/operations.ts'
import type { Started } from '../../lib/processes.ts'
import { poll } from '../../lib/until.ts'
import { ExitPermits } from './exit-permits.ts'

/** pino's level of the message with which an agent stops */
const FATAL = 60
const POLL_MS = 20

export interface AgentsOptions {
  readonly cluster: TestCluster
  readonly env: (node: NodePlace) => Readonly<Record<string, string>>
  readonly onStarted: (id: string) => void
  readonly onViolation: (text: string) => void
}

export class Agents {
  readonly cluster: TestCluster
  readonly #options: AgentsOptions
  readonly #started = new Map<string, Started>()
  /** ids of agents that were stopped on purpose */
  readonly #down = new Set<string>()
  readonly #permits = new ExitPermits()
  /** how often agents exited by themselves when they were allowed to, by description */
  readonly endings = new Map<string, number>()

  constructor(options: AgentsOptions) {
    this.cluster = options.cluster
    this.#options = options
  }

  /** Members and edges. */
  get hosts(): readonly NodePlace[] {
    return hostsOf(this.cluster.place)
  }

  /** The members that run. */
  get running(): readonly NodePlace[] {
    return this.cluster.nodes.filter(node => agentPid(node) !== null)
  }

  leader(): Promise<NodePlace | null> {
    return newestLeader(this.running)
  }

  /** Sends SIGKILL if the agent runs. */
  async kill(node: NodePlace): Promise<void> {
    this.#down.add(node.id)
    await kill(node)
  }

  /** Sends SIGTERM if the agent runs. */
  async stop(node: NodePlace): Promise<void> {
    if (agentPid(node) === null) return
    this.#down.add(node.id)
    const how = await stop(node)
    if (how === 'killed') this.#options.onViolation(`${node.id} did not exit after SIGTERM`)
  }

  /** Does nothing if the agent runs. */
  async start(node: NodePlace): Promise<void> {
    if (agentPid(node) !== null) return
    this.#options.onStarted(node.id)
    this.#started.set(node.id, await startAgent(node, this.#options.env(node)))
    this.#down.delete(node.id)
  }

  /**
   * Allows the agent to exit by itself.
   * @returns a function that ends the permission
   */
  allowEnd(node: NodePlace): () => void {
    return this.#permits.allow(node.id)
  }

  /** Other code stops and starts this agent from now on. */
  leave({ id }: NodePlace): void {
    this.#down.add(id)
    this.#started.delete(id)
  }

  /** @returns false if the agent is not ready in time */
  async becomesReady(node: NodePlace, withinMs: number): Promise<boolean> {
    return (await poll(async () => (await agentStatus(node))?.ready, withinMs)) !== null
  }

  /**
   * For an agent that was allowed to exit: starts it again and again until it answers, or the time
   * is over.
   */
  async revive(node: NodePlace, withinMs: number): Promise<void> {
    const deadline = performance.now() + withinMs
    while (performance.now() < deadline && (await agentStatus(node)) === null) {
      if (agentPid(node) === null) await this.start(node)
      await sleep(POLL_MS)
    }
  }

  /**
   * Starts agents that have exited by themselves. Reports a failure if they were not allowed to.
   */
  async restartExited(): Promise<void> {
    for (const node of this.hosts) {
      if (agentPid(node) !== null || this.#down.has(node.id)) continue
      await this.#judgeEnd(node)
      // It may have been stopped on purpose in the meantime.
      if (!this.#down.has(node.id)) await this.start(node)
    }
  }

  async #judgeEnd(node: NodePlace): Promise<void> {
    const started = this.#started.get(node.id)
    const how =
      started === undefined
        ? 'exit status unknown'
        : (started.ended() ?? 'exit status not known yet')
    const last = lastFatal(node)
    const ending = `${how}: ${last}`
    if (this.#permits.isPermitted(node.id, last)) {
      this.endings.set(ending, (this.endings.get(ending) ?? 0) + 1)
      return
    }
    this.#options.onViolation(`the agent of ${node.id} exited unexpectedly, ${ending}`)
  }
}

function lastFatal({ agentLog }: NodePlace): string {
  const lines = readFileSync(agentLog, 'utf8').trimEnd().split('\n').slice(-200)
  const events = lines.flatMap(line => parseLogLine(line) ?? [])
  return events.findLast(({ level }) => level >= FATAL)?.msg ?? `see ${agentLog}`
}
