/**
 * One life of an agent. Its entries, its `Requests` and its way to the leader are the product's. This file models what module.ts
 * and writer.ts do with processes and the log.
 */
import { OUTCOME_PROBLEMS, type Problem } from '../../../src/framework/http/reply.ts'
import { RouteCommands } from '../../../src/modules/agent/leader/route-commands.ts'
import type { Module } from '../../../src/modules/agent/module.ts'
import type { ModuleProcess } from '../../../src/modules/agent/processes/module-process.ts'
import { Requests } from '../../../src/modules/agent/requests/requests.ts'
import { sendsCommands } from '../../../src/modules/agent/view.ts'
import type { Appended, View } from '../../../src/modules/shared/protocol.ts'
import { routesOf } from '../../../src/modules/shared/route-ids.ts'
import { SystemClock } from '../../../src/shared/os/clock.ts'
import { NAME } from './database.ts'
import { Entries } from './entries.ts'
import type { Member } from './log.ts'
import { type Batch, type Owner, SimulatedProcess } from './module-process.ts'
import { Life, time } from './time.ts'
import type { World } from './world.ts'

const BARRIER_MS = 1_000
const LEADER_WAIT_MS = 5_000
const DRAIN_MS = 10_000
const DRAIN_UPDATE_MS = 100

type Status = Parameters<typeof sendsCommands>[0]

export class Agent extends Life {
  readonly member: Member
  readonly requests: Requests
  readonly entries: Entries
  readonly #world: World
  readonly #module: Module
  readonly #toLeader = new RouteCommands()
  /** Also those of replaced versions, with what notes the end of each. */
  readonly #processes = new Map<SimulatedProcess, () => void>()
  #process: SimulatedProcess | null = null
  #deployment: string
  #provenTerm: number | null = null
  #isUpdateDue = false

  constructor(world: World, member: Member) {
    super()
    this.#world = world
    this.member = member
    this.#deployment = member.applied.deployment
    if (member.believesToLead) this.#provenTerm = member.term
    const node = {
      status: () => this.status(),
      waitApplied: (index: number, ms: number) =>
        world.log.until(() => member.applied.index >= index, ms),
    } as unknown as Entries['api']['node']
    const running = () => this.#running() as unknown as ModuleProcess | null
    this.#module = {
      records: { name: NAME },
      requests: new Requests({ clock: new SystemClock(), node }, running, () => this.#deployment),
      running,
      current: () => ({ deployment: { isPlain: false } }),
    } as unknown as Module
    this.requests = this.#module.requests
    this.entries = new Entries(world, node, this.#module)
    this.#toLeader.serving = this.entries
    member.onChange = () => this.updateSoon()
    this.#launch()
    this.updateSoon()
  }

  status(): Status {
    const { id, role, term, leader, applied, believesToLead } = this.member
    const { featureLevel, members } = this.#world
    const status = {
      id,
      role: believesToLead ? 'leader' : 'follower',
      term,
      leader,
      appliedIndex: applied.index,
      stalenessMs: 0,
      featureLevel,
      members,
      ...(role === 'edge' && { edge: { parent: null } }),
    }
    return status as unknown as Status
  }

  crash(): void {
    for (const process of this.#processes.keys()) process.end()
    this.end()
  }

  /** @param isInnocent the agent knows that no request has caused it */
  crashProcess(restartMs: number, isInnocent: boolean): void {
    const process = this.#process
    if (process === null || process.isOver) return
    const ending = { handler: null, part: isInnocent ? 'copy' : null, isFromOutside: true }
    process.kill(() => {
      this.#processes.get(process)?.()
      if (process === this.#process) this.#start(restartMs)
      this.requests.onEnd(process as never, ending as never)
    })
  }

  /** On the leader. It lets routes finish, as the product's deployment does, and then stores the new version. */
  async deploy(): Promise<void> {
    const process = this.#running()
    const updates = setInterval(() => this.#update(), DRAIN_UPDATE_MS)
    const isFrozen = await process?.call('freeze', DRAIN_MS).then(
      () => true,
      () => false,
    )
    clearInterval(updates)
    if (!isFrozen) return
    const outcome = await this.#world.log.propose(this.member, ({ sequence }) => ({
      sequence: sequence + 1,
      deployment: `v${sequence + 1}`,
    }))
    if (typeof outcome !== 'number') process?.tell('thaw')
  }

  noteCrowd(count: number): void {
    this.#process?.noteCrowd(count)
  }

  updateSoon(): void {
    if (this.#isUpdateDue) return
    this.#isUpdateDue = true
    time.after(this.#world.network.latencyMs(), () => this.#update(), this)
  }

  #update(): void {
    this.#isUpdateDue = false
    this.#running()?.tell('wake')
    this.requests.dispatchSoon()
    const links = this.#world.members
      .filter(({ id }) => id !== this.member.id)
      .map(({ id }) => ({ peer: id, connected: !this.#world.agentOf(id).isOver }))
    this.requests.remoteRoutes.update({ role: this.status().role, links } as never)
  }

  #running(): SimulatedProcess | null {
    const { deployment } = this.member.applied
    if (deployment !== this.#deployment) {
      this.#deployment = deployment
      this.#process?.tell('wake')
      this.#start(this.#world.chance.oneOf([0, 5, 100]))
    }
    return this.#process
  }

  #start(ms: number): void {
    this.#process = null
    const launch = (): void => {
      if (this.#running() === null) this.#launch()
      this.requests.dispatchSoon()
    }
    time.after(ms, launch, this)
  }

  #launch(): void {
    const { member, requests } = this
    const { log, network, recorder } = this.#world
    const routes = routesOf(member.id, `p${recorder.stamp()}`)
    const { deployment } = member.applied
    let last = member.applied
    let hasSent = false
    const isCurrent = (): boolean => {
      if (member.applied.deployment === deployment) last = member.applied
      return member.applied.deployment === deployment
    }
    const offers: Owner['offers'] = {
      prepare: () => this.#prove(),
      append: batch => this.#append(isCurrent(), batch),
      sendCommands: async (request, stage) => {
        hasSent = true
        const route = { id: routes + request.id, deployment, stage }
        const answer = await this.#toLeader.send(this.#module, request, route)
        if (process.isOver) this.#toLeader.routeEnded(this.#module, route.id, true)
        return { ...answer }
      },
      routeEnded: (id, isOver) => this.#toLeader.routeEnded(this.#module, routes + id, isOver),
      readBarrier: async () => {
        recorder.barriers++
        return (await log.readBarrier(member, BARRIER_MS)) && isCurrent() ? last.sequence : null
      },
      respond: responses => requests.respond(process as never, responses),
      write: (request, chunk) => requests.streams.write(request, chunk),
      readState: () => (isCurrent() ? member.applied : last),
    }
    const view = (): View => {
      const isRetired = !isCurrent()
      const node = this.status()
      const openRoutes = requests.remoteRoutes.open.count()
      const flags = { isRetired, mayRun: this.#isProven, sendsCommands: sendsCommands(node) }
      const unused = { marked: 0, snapshot: '', indexBase: 0, clock: null }
      return { sequence: last.sequence, openRoutes, node, ...flags, ...unused }
    }
    const process = new SimulatedProcess({ member, network, recorder }, this, { offers, view })
    this.#processes.set(process, () => {
      if (hasSent) this.#toLeader.routeEnded(this.#module, routes, true)
    })
    this.#process = process
  }

  get #isProven(): boolean {
    return this.member.believesToLead && this.member.term === this.#provenTerm
  }

  async #prove(): Promise<Problem | null> {
    const { member } = this
    const { log } = this.#world
    if (this.#isProven) return null
    await log.until(() => member.leader !== null, LEADER_WAIT_MS)
    const outcome = await log.propose(member, () => ({}))
    if (typeof outcome === 'number') {
      this.#provenTerm = member.term
      return null
    }
    const knowsLeader = outcome === 'not-leader' && member.leader !== null
    return { ...OUTCOME_PROBLEMS[knowsLeader ? 'not-leader' : 'no-leader'] }
  }

  async #append(isCurrent: boolean, batch: Batch): Promise<Appended> {
    const end = this.requests.begin(batch.requests)
    const outcome = isCurrent ? await this.#store(batch) : 'refused'
    end(outcome === 'refused' ? 'none' : 'written')
    return outcome
  }

  async #store({ after, data }: Batch): Promise<Appended> {
    if (this.member.applied.sequence !== after) return 'refused'
    const outcome = await this.#world.log.propose(this.member, ({ sequence }) =>
      sequence === after ? { sequence: after + 1, data } : null,
    )
    if (typeof outcome === 'number') return outcome
    if (outcome !== 'mismatch') this.#provenTerm = null
    return outcome === 'unknown' ? outcome : 'refused'
  }
}
