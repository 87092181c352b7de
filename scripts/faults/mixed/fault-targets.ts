/**
 * Everything that faults act on: agents, gateways, simulated hosts, disks, clocks and certificates,
 * as far as this host supports them.
 */

import { existsSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { IDEMPOTENCY_KEY_LIFETIME_MS } from '../../../agent/src/sdk/engine/idempotency.ts'
import type { Chance } from '../../../agent/test/raft/simulation/chance.ts'
import { agentPid } from '../../lib/agent-server.ts'
import type { NodePlace } from '../../lib/layout.ts'
import type { Hosts } from '../../net/hosts.ts'
import type { Disks } from '../disks.ts'
import type { Agents } from './agents.ts'
import type { Certificates } from './certificates.ts'
import type { Deployments } from './deployed/deployments.ts'
import type { Ledger } from './record.ts'
import type { Usages } from './resources.ts'

const POLL_MS = 20
/** An agent reads its clock's file once a second. */
const CLOCK_DELAY_MS = 2_000

/** An active fault. */
export interface Fault {
  /** description for the output and the history, with the affected nodes */
  readonly what: string
  /** While this is true, the fault lasts beyond its time, at most until the end of the run. */
  mustGoOn?(): boolean
  /**
   * Ends the fault.
   * @throws Error if that fails, which counts as a failure of the run
   */
  heal(): Promise<void>
}

/**
 * Starts a fault.
 * @returns null if no node is available for it at the moment
 */
export type StartFault = (targets: FaultTargets) => Promise<Fault | null>

/** Faults choose their nodes here, and reserve them so that two faults do not disturb each other. */
export class FaultTargets {
  readonly agents: Agents
  readonly ledger: Ledger
  readonly chance: Chance
  readonly hosts: Hosts | null
  readonly disks: Disks | null
  readonly clocks: Clocks | null
  /** null: the agents use no certificates */
  readonly certificates: Certificates | null
  /** null: no state machine is deployed */
  readonly deployments: Deployments | null
  /** prints and records an event */
  readonly logEvent: (what: string) => void
  /** settings of agents that are added */
  readonly settings: Readonly<Record<string, unknown>>
  /** number of faults by node id that currently control the node's processes */
  readonly #busy = new Map<string, number>()
  /** number of the additional node that may join */
  readonly spare: number
  /** whether a membership change is in progress */
  changing = false
  /** whether certificates are being replaced */
  rotating = false
  /** whether a deployment has succeeded since the faults began */
  hasDeployed = false
  /** number of processes of state machines that were killed */
  killedMachines = 0
  /** in the files of state machines */
  flippedBits = 0
  /** of each server when its present build had started; leaks are measured from here */
  firstUsages: Usages = new Map()
  /** number of active disk faults, and when the last one ended */
  readonly #broken = { disks: 0, until: Number.NEGATIVE_INFINITY }

  constructor(
    parts: Pick<
      FaultTargets,
      | 'agents'
      | 'ledger'
      | 'chance'
      | 'hosts'
      | 'disks'
      | 'clocks'
      | 'certificates'
      | 'deployments'
      | 'settings'
      | 'spare'
      | 'logEvent'
    >,
  ) {
    this.agents = parts.agents
    this.ledger = parts.ledger
    this.chance = parts.chance
    this.hosts = parts.hosts
    this.disks = parts.disks
    this.clocks = parts.clocks
    this.certificates = parts.certificates
    this.deployments = parts.deployments
    this.settings = parts.settings
    this.logEvent = parts.logEvent
    this.spare = parts.spare
  }

  /** Running members whose processes no fault controls. */
  get free(): readonly NodePlace[] {
    return this.agents.running.filter(node => !this.#isTaken(node))
  }

  /** The same with the edges. */
  get freeHosts(): readonly NodePlace[] {
    return this.agents.hosts.filter(node => agentPid(node) !== null && !this.#isTaken(node))
  }

  /**
   * Chooses a free node.
   * @param share probability of choosing the leader
   */
  async victim(share = 0.6, among: 'free' | 'freeHosts' = 'freeHosts'): Promise<NodePlace | null> {
    const leader = this.chance.happens(share) ? await this.agents.leader() : null
    const free = this[among]
    if (free.length === 0) return null
    const found = free.find(({ id }) => id === leader?.id)
    return found ?? this.chance.oneOf(free)
  }

  /**
   * Reserves the node, so that no other fault touches its processes.
   * @returns a function that releases it
   */
  take({ id }: NodePlace): () => void {
    this.#busy.set(id, (this.#busy.get(id) ?? 0) + 1)
    return () => {
      this.#busy.set(id, (this.#busy.get(id) ?? 1) - 1)
    }
  }

  /**
   * Waits until the node is free, then reserves it.
   * @throws Error if that takes too long
   */
  async takeOnceFree(node: NodePlace, withinMs: number): Promise<() => void> {
    const deadline = performance.now() + withinMs
    while (this.#isTaken(node)) {
      if (performance.now() > deadline) throw new Error(`another fault still controls ${node.id}`)
      await sleep(POLL_MS)
    }
    return this.take(node)
  }

  /**
   * Records that a disk fault begins.
   * @returns a function that records its end
   */
  breakDisk(): () => void {
    this.#broken.disks += 1
    return () => {
      this.#broken.disks -= 1
      this.#broken.until = performance.now()
    }
  }

  /** Whether a disk fault was active since this time. */
  disksFailed(since: number): boolean {
    return this.#broken.disks > 0 || this.#broken.until >= since
  }

  #isTaken({ id }: Pick<NodePlace, 'id'>): boolean {
    return (this.#busy.get(id) ?? 0) > 0
  }
}

/**
 * Wall clocks of the agents, changed by libfaketime. Monotonic clocks stay correct, as on a host
 * whose clock is set.
 */
export class Clocks {
  readonly #library: string
  readonly #directory: string
  /** by node id: until when its clock was so far ahead that idempotency keys expire */
  readonly #aheadUntil = new Map<string, number>()

  private constructor(library: string, directory: string) {
    this.#library = library
    this.#directory = directory
  }

  /** @returns null if libfaketime is not installed */
  static find(directory: string): Clocks | null {
    for (const folder of readdirSync('/usr/lib')) {
      const file = join('/usr/lib', folder, 'faketime/libfaketimeMT.so.1')
      if (existsSync(file)) return new Clocks(file, directory)
    }
    return null
  }

  /** Environment variables for the start of an agent. */
  env({ id }: NodePlace): Readonly<Record<string, string>> {
    const file = this.#file(id)
    if (!existsSync(file)) this.set({ id }, 0)
    return {
      LD_PRELOAD: this.#library,
      FAKETIME_TIMESTAMP_FILE: file,
      FAKETIME_CACHE_DURATION: '1',
      FAKETIME_DONT_FAKE_MONOTONIC: '1',
      NO_FAKE_STAT: '1',
    }
  }

  /** Environment variables for a program whose clock is the given number of days behind. */
  inThePast(days: number): Readonly<Record<string, string>> {
    return { LD_PRELOAD: this.#library, FAKETIME: `-${days}d` }
  }

  /**
   * Sets the difference between the node's clock and the host's. It takes effect within a second.
   */
  set({ id }: Pick<NodePlace, 'id'>, seconds: number): void {
    writeFileSync(this.#file(id), `${seconds < 0 ? '' : '+'}${seconds}\n`)
    if (seconds * 1_000 >= IDEMPOTENCY_KEY_LIFETIME_MS)
      this.#aheadUntil.set(id, Number.POSITIVE_INFINITY)
    else if (this.#aheadUntil.get(id) === Number.POSITIVE_INFINITY)
      this.#aheadUntil.set(id, performance.now() + CLOCK_DELAY_MS)
  }

  /** Whether a clock was so far ahead since this time that idempotency keys expire. */
  leapt(since: number): boolean {
    return [...this.#aheadUntil.values()].some(until => until >= since)
  }

  #file(id: string): string {
    return join(this.#directory, `${id}.clock`)
  }
}
