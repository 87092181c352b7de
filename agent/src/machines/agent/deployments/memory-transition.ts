/**
 * The deployment of a state machine in memory:
 *
 *     restore a copy of the state ─► samples ─► freeze the running version ─► restore its last state ─► store
 */
import { pollUntil } from '../../../lib/os/wait.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { sizeText } from '../../../lib/pure/format.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import { STATE_MIB } from '../../../types/machines.ts'
import type { StateSource, Taken } from '../../shared/protocol.ts'
import { type Claim, newId, Overtaken } from '../records.ts'
import {
  DeploymentRefused,
  refusing,
  type Transition,
  type TransitionContext,
} from './transition.ts'

/** How long a deployment waits for the running version to have its state, as after a restart. */
const RUNNING_WAIT = { timeoutMs: 30_000, pollMs: 50 }
/** A state that a deployment makes so much smaller has probably not been understood. */
const SHRUNK = { BYTES_MIN: 1024, SHARE: 0.1 }

export class MemoryTransition implements Transition {
  source: StateSource | null = null
  readonly #context: TransitionContext
  /** The new code's last snapshot. */
  #taken!: Taken

  constructor(context: TransitionContext) {
    this.#context = context
  }

  get stateBytes(): number {
    return this.#taken.stateBytes
  }

  async prepare(): Promise<void> {
    this.#taken = await this.#tryState({ isThorough: true })
    if (this.#context.request.replay) return
    // The size in the head may be from before commands that have deleted most of the state.
    const given = await this.source?.readSnapshot()
    if (given) this.#checkShrinking(given.stateBytes, this.#taken)
  }

  async finish(claim: Claim): Promise<Operation[]> {
    const { agent, machine, deployment, trial } = this.#context
    if ((machine.current()?.head.commands ?? 0) !== this.#taken.commands)
      this.#taken = await this.#tryState({ isThorough: false })
    const taken = this.#taken
    const id = await claim.upload(taken.parts, part => refusing(trial.call('part', part)))
    const before = machine.current()
    if ((before?.head.commands ?? 0) !== taken.commands) throw new Overtaken()

    const start = { sequence: before?.head.sequence ?? 0, weight: 0, ms: 0 }
    const mark = { ...start, stateBytes: taken.stateBytes }
    const head = { ...start, commands: taken.commands, deployment: deployment.id, mark }
    const snapshot = {
      ...taken,
      ...start,
      id,
      timeMs: agent.clock.clusterMs(),
      keptAfter: start.sequence,
    }
    return [
      machine.records.head.set('', head, { ifIndex: before?.headIndex ?? 0 }),
      machine.records.snapshot.set('', snapshot),
    ]
  }

  #checkShrinking(bytesBefore: number, { stateBytes }: Taken): void {
    if (bytesBefore < SHRUNK.BYTES_MIN || stateBytes > SHRUNK.SHARE * bytesBefore) return
    this.#refuseLoss(
      `the snapshot has shrunk from ${bytesBefore} to ${stateBytes} bytes: check that restore loses nothing of the earlier version's state`,
    )
  }

  /** With `force`, the loss is only a warning. */
  #refuseLoss(loss: string): void {
    const { request, warnings } = this.#context
    if (!request.force) throw new DeploymentRefused(`${loss}. To accept this, add --force`)
    warnings.add(loss)
  }

  /** Gives the present state to the new code, and returns that code's snapshot of it. */
  async #tryState({ isThorough }: { readonly isThorough: boolean }): Promise<Taken> {
    const { machine } = this.#context
    const { stateBytesMax } = this.#context.deployment
    const { replay = false, force = false } = this.#context.request
    const current = machine.current()
    const isComplete = current?.head.commands === current?.snapshot.commands
    const isStored = replay || (isComplete && machine.running() === null)
    this.source = isStored
      ? machine.records.source(this.#context.agent.node, machine.current)
      : await this.#snapshotOfRunning(isThorough)
    const upTo = replay ? (current?.head.sequence ?? 0) : 0
    const marked = current?.head.mark.sequence ?? 0
    const options = { hasState: current !== null, upTo, marked, isLenient: force, isThorough }
    const { taken, loss, warnings } = await refusing(this.#context.trial.call('tryState', options))
    for (const warning of warnings) this.#context.warnings.add(warning)
    if (loss !== null) this.#refuseLoss(loss)
    if (taken.stateBytes <= stateBytesMax) return taken
    throw new DeploymentRefused(
      `the state has ${sizeText(taken.stateBytes)}, above its limit of ${sizeText(stateBytesMax)}. Raise that with --max-state, up to ${STATE_MIB.max}, or let restore leave something out`,
    )
  }

  async #snapshotOfRunning(isThorough: boolean): Promise<StateSource> {
    const { machine } = this.#context
    await pollUntil(() => machine.state !== 'starting', RUNNING_WAIT)
    if (machine.findings.halt !== null)
      throw new DeploymentRefused(
        `no node can repeat ${machine.findings.halt}. To go on with what a replay gives, deploy with --replay --force`,
      )
    try {
      const running = machine.running()
      if (running === null) throw new Error(`on the leader it is in the state "${machine.state}"`)
      const timeMs = this.#context.agent.clock.clusterMs()
      const { taken, loss, warnings } = await running.call('keep', isThorough)
      for (const warning of warnings) this.#context.warnings.add(warning)
      if (loss !== null && !this.#context.request.force)
        throw new Error(`${loss}. --force goes on without that part`)
      const snapshot = { ...taken, id: newId(), timeMs }
      return {
        readSnapshot: async () => snapshot,
        readPart: (_, part) => running.call('part', part),
        readBatches: async () => null,
      }
    } catch (error) {
      throw new DeploymentRefused(
        `the running version cannot hand over its state: ${messageOf(error)}. To keep all of it, correct snapshot and restore, and deploy with --replay: the new code then runs the commands since the last snapshot again`,
      )
    }
  }
}
