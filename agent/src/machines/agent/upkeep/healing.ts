/**
 * Helps a state machine that cannot go on by itself on this node. A machine *differs* if its replay does not give the stored hashes. On a
 * follower, it then asks the leader for a new snapshot. A leader's snapshot would spread its own difference, so a leader whose
 * machine differs or does not run hands the leadership to a voter on which the machine runs. If no voter has the right state, the
 * leader tries these in order (rule F7):
 *
 *     the spare snapshot ─► a forced replay ─► a mark confirms its state, or the machine is halted until an operator decides
 *
 * A leader also hands over while it takes long to build a database file.
 */

import { z } from 'zod'
import type { Api } from '../../../platform/http/exchange.ts'
import { asNodeId } from '../../../raft/types.ts'
import type { Agent } from '../../../server/feature.ts'
import type { NodeMachines } from '../../../types/machines.ts'
import type { DeployedMachine } from '../machine.ts'
import type { Machines } from '../machines.ts'
import type { Reports } from '../reports/reports.ts'
import { promoteSpare } from './memory-upkeep.ts'

export const SNAPSHOT_PATH = '/v1/cluster/machine-snapshot'

export const snapshotRequest = z.strictObject({
  name: z.string().max(32),
  deployment: z.string().max(64).describe('Its id, which proves that the sender has the data.'),
  snapshot: z.string().max(64).describe('The id of the snapshot that has not helped.'),
})

export const snapshotReply = z.object({
  isHalted: z.boolean().optional().describe('No node has the right state, so none will come.'),
})

const EVERY_MS = 500
const TIMEOUT_MS = 3_000
/** How often a leader with such a machine asks the voters for their states. */
const ASK_MS = 2_000
/** The least time between two handovers by this node. A fault that strikes every leader would otherwise cause endless elections. */
const HANDOVER_MS = 60_000
/** A leader hands over if it has been building a database file for this time. */
const BUILDING_MS = 5_000

export class Healing {
  readonly #api: Api
  readonly #clock: Agent['clock']
  readonly #machines: Machines
  readonly #reports: Reports
  readonly #buildingSince = new WeakMap<DeployedMachine, number>()
  #isBusy = false
  /** The last transfer went to this voter and failed, perhaps because its disk hangs. One other voter is tried at once. */
  #failedTarget: string | null = null
  #notBefore = { poll: 0, handover: 0 }

  constructor(api: Api, clock: Agent['clock'], machines: Machines, reports: Reports) {
    this.#api = api
    this.#clock = clock
    this.#machines = machines
    this.#reports = reports
    api.closing.addEventListener(
      'abort',
      clock.every(EVERY_MS, () => void this.#run()),
    )
  }

  async #run(): Promise<void> {
    const ill = this.#machines
      .deployed()
      .map(({ machine }) => machine)
      .filter(machine => this.#isIll(machine))
    if (this.#isBusy || ill.length === 0) return
    this.#isBusy = true
    const differing = ill.filter(({ state }) => state === 'differs')
    const isLeader = this.#api.node.status().role === 'leader'
    // Whatever fails is tried again.
    await Promise.allSettled(
      isLeader ? [this.#onLeader(ill)] : differing.map(each => this.#askLeader(each)),
    )
    this.#isBusy = false
  }

  #isIll(machine: DeployedMachine): boolean {
    if (machine.state !== 'starting') {
      this.#buildingSince.delete(machine)
      return machine.state !== 'running'
    }
    if (!machine.current()?.head.database) return false
    const now = this.#clock.now()
    const since = this.#buildingSince.get(machine) ?? now
    this.#buildingSince.set(machine, since)
    return now - since >= BUILDING_MS
  }

  async #askLeader(machine: DeployedMachine): Promise<void> {
    const { records, current } = machine
    const { node, peers } = this.#api
    const { leader, members } = node.status()
    const to = members.find(({ id }) => id === leader)
    const now = current()
    if (to === undefined || now === null) return
    const body = { name: records.name, deployment: now.deployment.id, snapshot: now.snapshot.id }
    const signal = AbortSignal.timeout(TIMEOUT_MS)
    const response = await peers.send(
      to,
      { method: 'POST', path: SNAPSHOT_PATH, headers: {}, signal },
      JSON.stringify(body),
    )
    if (snapshotReply.parse(JSON.parse(String(response.body))).isHalted) machine.forceReplay()
  }

  async #onLeader(ill: readonly DeployedMachine[]): Promise<void> {
    const now = this.#clock.now()
    if (now < this.#notBefore.poll) return
    this.#notBefore.poll = now + ASK_MS
    const { responses } = await this.#reports.ask(null, {
      members: ({ role }) => role === 'voter',
      withEdges: false,
    })
    const voters = responses.map(({ nodes: [node = ''], value }) => ({ node, report: value }))
    const names = ill.map(({ records }) => records.name)
    const others = voters.filter(({ node }) => node !== this.#failedTarget)
    const to = fittest(others, names) ?? fittest(voters, names)
    if (to !== null && now >= this.#notBefore.handover) {
      await this.#handOver(to, now)
      return
    }
    for (const machine of ill) {
      if (machine.state !== 'differs' || !isNobodyRight(voters, machine.records.name)) continue
      if (machine.current()?.snapshot.spare === undefined) machine.forceReplay()
      else await machine.upkeep.exclusively(() => promoteSpare(this.#api.node, machine))
    }
  }

  async #handOver(to: string, now: number): Promise<void> {
    this.#notBefore.handover = now + HANDOVER_MS
    this.#api.log.warn({ to }, 'a state machine does not run here, so another node is to lead')
    const { kind } = await this.#api.node.transferLeadership(asNodeId(to))
    if (kind === 'failed' && this.#failedTarget === null) this.#notBefore.handover = now
    this.#failedTarget = kind === 'failed' ? to : null
  }
}

interface Voter {
  readonly node: string
  /** This is null if the voter has not responded. */
  readonly report: NodeMachines | null
}

/** The voter that runs all these state machines, and the most others. */
export function fittest(voters: readonly Voter[], names: readonly string[]): string | null {
  const running = voters.map(({ node, report }) => {
    const machines = report?.machines.filter(({ state }) => state === 'running') ?? []
    return { node, names: machines.map(({ name }) => name) }
  })
  const able = running.filter(voter => names.every(name => voter.names.includes(name)))
  return able.sort((a, b) => b.names.length - a.names.length)[0]?.node ?? null
}

/** Whether no voter that responds has, or may yet have, a state that agrees with the stored hashes. */
export function isNobodyRight(voters: readonly Voter[], name: string): boolean {
  return voters.every(({ report }) => {
    const state = report?.machines.find(machine => machine.name === name)?.state
    return state !== 'running' && state !== 'starting'
  })
}
