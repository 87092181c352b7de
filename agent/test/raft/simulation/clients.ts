import type { Entry } from '../../../src/raft/types.ts'
import type { Readable, Settled } from './applier.ts'
import { Attempts } from './attempts.ts'
import type { Chance } from './chance.ts'
import type { FaultMix } from './fault-mix.ts'
import { judge } from './linearizability.ts'
import type { Action, Answer, Operation } from './model.ts'
import type { SimulatedNode } from './node.ts'
import { encodeCommand, type Write } from './state-machine.ts'
import type { Tally } from './tally.ts'
import { must } from './violation.ts'

interface Parts {
  readonly nodes: readonly SimulatedNode[]
  readonly chance: Chance
  readonly mix: FaultMix['clients']
  readonly reached: Tally
  /** highest commit index of all nodes */
  readonly commit: () => number
}

/** What one client wants at the moment. It ends with an answer, or when the client gives up. */
interface Task {
  readonly request: string
  readonly action: Action
  readonly called: number
  /** the attempt under way; null between two attempts */
  attempt: number | null
  attempts: number
  /** An attempt got no answer: it may still take effect. */
  uncertain: boolean
  /** ticks left for the attempt, or until the next one */
  ticks: number
}

interface Client {
  name: number
  task: Task | null
  /** ticks until the next task */
  idle: number
  /** the last value that it read, by key */
  readonly seen: Map<string, string | null>
}

const REGISTERS = ['x', 'y']
const COUNTERS = ['n']
/** With more operations, the linearizability of many histories could not be decided. */
const OPERATIONS_MAX = 400

/**
 * Clients that write and read through any node and repeat failed requests. The history of their
 * operations is checked at the end.
 */
export class Clients {
  readonly #parts: Parts
  readonly #attempts: Attempts
  readonly #clients: Client[]
  readonly #clientByAttempt = new Map<number, Client>()
  /** commit index at the start of each read under way, by attempt */
  readonly #committed = new Map<number, number>()
  readonly #history: Operation[] = []
  #time = 0
  #names = 0
  #calm = false

  constructor(parts: Parts) {
    this.#parts = parts
    this.#attempts = new Attempts(parts.reached)
    this.#clients = Array.from({ length: parts.mix.count }, () => this.#newClient())
  }

  tick(): void {
    const { nodes, chance, mix } = this.#parts
    if (!this.#calm && chance.happens(mix.rate)) {
      const node = chance.oneOf(nodes)
      if (node.up) this.propose(node, chance.within(1, 3))
    }
    this.#readAtDeposedLeader()
    for (const client of this.#clients) {
      if (client.task !== null) this.#continueTask(client, client.task)
      else if (client.idle-- <= 0 && this.#history.length < OPERATIONS_MAX) this.#beginTask(client)
    }
  }

  /** From now on no client gives up, and there are no bulk proposals. */
  calm(): void {
    this.#calm = true
  }

  /** Continues the present tasks without new ones. True once all have ended. */
  finish(): boolean {
    for (const client of this.#clients)
      if (client.task !== null) this.#continueTask(client, client.task)
    return this.#clients.every(({ task }) => task === null)
  }

  /** Bulk proposals, which are not repeated. Returns the first of `count` consecutive ids. */
  propose(node: SimulatedNode, count: number): number {
    const first = this.#attempts.next
    const proposals = Array.from({ length: count }, () => {
      const id = this.#attempts.begin('write')
      const command = { attempt: id, request: null, action: null }
      return { id, payload: encodeCommand(command, this.#parts.chance.within(4, 30)) }
    })
    node.step({ kind: 'propose', proposals })
    return first
  }

  /** A read that is not repeated. Its answer must not be old. */
  readAt(node: SimulatedNode): void {
    this.#read(node, this.#attempts.begin('read'))
  }

  isAnswered(id: number): boolean {
    return this.#attempts.fate(id) === 'answered'
  }

  isOpen(id: number): boolean {
    return this.#attempts.fate(id) === 'open'
  }

  refused(ids: readonly number[]): void {
    for (const id of ids) this.#failed(id)
  }

  /** If another entry stands at its position, the write has surely failed. */
  settled({ id, isOwn, tookEffect, machine }: Settled): void {
    if (!isOwn) {
      this.#parts.reached.add('write superseded')
      this.#failed(id)
      return
    }
    this.#attempts.answered(id)
    const client = this.#clientByAttempt.get(id)
    if (client?.task?.attempt !== id) return
    if (!tookEffect) this.#parts.reached.add('retry answered from memory')
    if (!tookEffect && machine.isFromSnapshot(client.task.request)) {
      this.#parts.reached.add('retry answered from a snapshot')
    }
    const answer = machine.answerTo(client.task.request)
    must(answer !== null, 'State machines: the answer to an applied request is remembered')
    this.#completeTask(client, client.task, answer)
  }

  applied(entry: Entry): void {
    this.#attempts.applied(entry)
  }

  /** The node may answer these reads now. */
  readable({ ids, index, machine }: Readable): void {
    for (const id of ids) {
      const client = this.#clientByAttempt.get(id)
      const committed = this.#committed.get(id) ?? 0
      must(index >= committed, 'Reads: a read sees everything that was committed before it began')
      this.#attempts.answered(id)
      const task = client?.task
      if (client === undefined || task?.attempt !== id || task.action.kind !== 'get') continue
      const cells = task.action.keys.map(key => machine.read(key))
      this.#completeTask(client, task, { kind: 'seen', cells })
    }
  }

  /** Called at the end, when no client waits any more. `nodes` have all entries. */
  check(nodes: readonly SimulatedNode[]): void {
    this.#attempts.checkMachines(nodes)
    const verdict = judge(this.#history)
    if (verdict.kind === 'violation') {
      must(false, `Linearizable: ${JSON.stringify(verdict.at)}`)
    }
    must(verdict.kind === 'linearizable', 'Linearizable: undecided, too many possibilities')
  }

  /** Stale reads would happen here: there is a new leader, and the old one does not know it. */
  #readAtDeposedLeader(): void {
    const { nodes, chance, reached } = this.#parts
    const leaders = nodes.filter(({ up, raft }) => up && raft.state.role.kind === 'leader')
    const [old, ...others] = leaders.sort((a, b) => a.raft.state.term - b.raft.state.term)
    const leader = others.at(-1)
    if (old === undefined || leader === undefined || !chance.happens(0.5)) return
    reached.add('read at a deposed leader')
    this.propose(leader, 1)
    this.readAt(old)
  }

  #newClient(): Client {
    const { chance, mix } = this.#parts
    const idle = chance.within(0, mix.idleMax)
    return { name: this.#names++, task: null, idle, seen: new Map() }
  }

  #beginTask(client: Client): void {
    const called = this.#time++
    client.task = {
      request: `${client.name}.${called}`,
      action: this.#draw(client, called),
      called,
      attempt: null,
      attempts: 0,
      uncertain: false,
      ticks: 0,
    }
    this.#continueTask(client, client.task)
  }

  #draw({ seen }: Client, number: number): Action {
    const { chance } = this.#parts
    const key = chance.oneOf(REGISTERS)
    const value = `${number}`
    const draw = chance.within(1, 100)
    if (draw <= 40) return { kind: 'get', keys: [chance.oneOf([...REGISTERS, ...COUNTERS])] }
    if (draw <= 60) return { kind: 'put', pairs: [[key, value]] }
    if (draw <= 75) {
      return { kind: 'compare-and-set', key, expected: seen.get(key) ?? null, value }
    }
    if (draw <= 80) return { kind: 'delete', key }
    return { kind: 'add', key: chance.oneOf(COUNTERS), amount: 1 }
  }

  #continueTask(client: Client, task: Task): void {
    if (task.ticks-- > 0) return
    if (task.attempt !== null) {
      if (task.action.kind !== 'get') task.uncertain = true
      this.#parts.reached.add('attempt without an answer')
      task.attempt = null
    }
    if (this.#wantsToGiveUp(task)) this.#giveUp(client, task)
    else this.#attempt(client, task)
  }

  #wantsToGiveUp({ attempts }: Task): boolean {
    const { chance, mix } = this.#parts
    return !this.#calm && attempts > 0 && chance.happens(mix.giveUp)
  }

  /**
   * Reads and refused writes leave no trace in the history. A write without an answer may still
   * take effect.
   */
  #giveUp(client: Client, { action, called, uncertain }: Task): void {
    this.#parts.reached.add(uncertain ? 'client gave up in doubt' : 'client gave up')
    if (uncertain) this.#history.push({ action, called, returned: null, answer: null })
    client.task = null
    // It goes on as a new client: a client has one operation at a time, and this one may still
    // take effect.
    client.name = this.#names++
  }

  #attempt(client: Client, task: Task): void {
    const { chance, mix } = this.#parts
    const node = this.#choose(task)
    task.attempts++
    task.ticks = chance.within(2, 5)
    if (!node.up) return
    const { action, request } = task
    const id = this.#attempts.begin(action.kind === 'get' ? 'read' : 'write')
    task.attempt = id
    task.ticks = chance.within(5, mix.patienceMax)
    this.#clientByAttempt.set(id, client)
    if (action.kind === 'get') this.#read(node, id)
    else this.#write(node, id, { request, action })
  }

  /** Any node. After a refusal, often the one that this node believes to be the leader. */
  #choose({ attempts }: Task): SimulatedNode {
    const { chance, nodes } = this.#parts
    const node = chance.oneOf(nodes)
    if (attempts === 0 || chance.happens(0.5)) return node
    return nodes.find(({ id }) => id === node.raft.state.leader) ?? node
  }

  #read(node: SimulatedNode, id: number): void {
    this.#committed.set(id, this.#parts.commit())
    node.step({ kind: 'read', ids: [id] })
  }

  #write(
    node: SimulatedNode,
    attempt: number,
    { request, action }: { readonly request: string; readonly action: Write },
  ): void {
    const payload = encodeCommand({ attempt, request, action })
    node.step({ kind: 'propose', proposals: [{ id: attempt, payload }] })
  }

  #failed(id: number): void {
    this.#attempts.refused(id)
    const task = this.#clientByAttempt.get(id)?.task
    if (task?.attempt !== id) return
    task.attempt = null
    task.ticks = this.#parts.chance.within(1, 5)
  }

  #completeTask(client: Client, { action, called }: Task, answer: Answer): void {
    const { chance, mix } = this.#parts
    this.#history.push({ action, called, returned: this.#time++, answer })
    if (action.kind === 'get' && answer.kind === 'seen') {
      for (const [at, key] of action.keys.entries()) {
        client.seen.set(key, answer.cells[at]?.value ?? null)
      }
    }
    client.task = null
    client.idle = chance.within(0, mix.idleMax)
  }
}
