/** A state machine in memory, in its process: trials of its code, marks and snapshots. */

import { writeFileSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { assert } from '../../../lib/pure/assert.ts'
import { setEffectListener } from '../../../sdk/machine/effects.ts'
import { encodeResult } from '../../../sdk/machine/result.ts'
import { readSnapshot } from '../../../sdk/machine/state.ts'
import { isShortForm } from '../../../store/engines/attached/short-form.ts'
import {
  type Checked,
  LOSSY_SNAPSHOT,
  type Loaded,
  type MemoryCalls,
  type Snapshot,
  type Taken,
  type TrialOptions,
} from '../../shared/protocol.ts'
import type { AgentLink } from '../agent-link.ts'
import type { Instantiate } from '../instance.ts'
import { output } from '../output.ts'
import { realNow } from '../real-clocks.ts'
import { Server } from '../server.ts'
import { EffectWatch } from './effect-watch.ts'
import { Follower } from './follower.ts'
import { encodeBatch, type KeptSnapshot } from './formats.ts'
import { watchHeap } from './heap-watch.ts'
import { MemoryState } from './memory-state.ts'
import type { Replica, State } from './replica.ts'
import { LossCheck, Trial } from './trial.ts'

/**
 * The interval at which the state is compared with the last mark: `SHARE` times the duration of the last comparison, within
 * these bounds.
 */
const RECHECK = { MS_MIN: 5_000, MS_MAX: 30_000, SHARE: 50 }
/** A state whose hash takes less time than this is compared even if no request has come: a timer may have changed it. */
const CHEAP_MS = 20

export class LoadedMemoryMachine implements MemoryCalls {
  readonly description: Loaded
  readonly #agent: AgentLink
  readonly #instantiate: Instantiate
  readonly #losses: LossCheck
  readonly #follower: Follower
  readonly #state: MemoryState
  readonly #server: Server
  #kept: KeptSnapshot | null = null
  #tried: Trial['untouched'] = null

  constructor(agent: AgentLink, instantiate: Instantiate, description: Loaded) {
    this.description = description
    this.#agent = agent
    this.#instantiate = instantiate
    this.#losses = new LossCheck(instantiate)
    // An event stream of the dropped instance would never hear of a command again.
    this.#follower = new Follower(agent, instantiate, () => this.#server.endEventStreams())
    this.#state = new MemoryState(agent, this.#follower)
    this.#server = new Server(agent, this.#state)
    const watch = new EffectWatch(this.#follower)
    agent.findings.effects = watch.problems
    setEffectListener(watch)
  }

  async tryState(options: TrialOptions): Promise<Checked> {
    const trial = new Trial(this.#agent, this.#instantiate)
    const taken = this.#keep(await trial.run(options))
    this.#tried = trial.untouched
    return { taken, loss: trial.loss, warnings: trial.warnings }
  }

  follow(snapshot: Snapshot): Server {
    const tried = this.#tried
    this.#tried = null
    if (tried?.hash === snapshot.hash) this.#follower.replica = tried.replica.at(snapshot)
    else tried?.replica.instance.dispose()
    void this.#recheckForEver()
    void watchHeap(this.#agent, this.#server.runner)
    return this.#server
  }

  async mark(): Promise<void> {
    await this.#task(replica => this.#mark(replica))
  }

  markAndKeep(isDoubted: boolean): Promise<Taken | null> {
    return this.#task(async present => {
      const replica = isDoubted ? await this.#follower.rebuildIfPossible(present) : present
      const state = await this.#mark(replica)
      return (
        state && this.#keep(await this.#agent.longOperation('snapshot', () => replica.keep(state)))
      )
    })
  }

  async keep(isThorough: boolean): Promise<Checked> {
    const trial = new Trial(this.#agent, this.#instantiate)
    const { taken, recent } = await this.#task(async replica => ({
      taken: this.#keep(await trial.keep(replica)),
      recent: [...replica.recent],
    }))
    // Outside the task, so that requests go on between its steps.
    if (isThorough) await trial.tryRecent(recent)
    return { taken, loss: trial.loss, warnings: trial.warnings }
  }

  part(part: number): Promise<Uint8Array> {
    const snapshot = this.#kept
    assert(snapshot !== null, 'the agent asks for the parts of a snapshot once')
    if (part === snapshot.taken.parts - 1) this.#kept = null
    return snapshot.part(part)
  }

  exportJson(file: string): Promise<void> {
    const write = (replica: Replica): void => {
      if (!isShortForm(replica.instance.machine))
        throw new Error(
          'only a state machine of defineMachine can be exported; read this one by its own routes',
        )
      writeFileSync(file, encodeResult(readSnapshot(replica.snapshot().bytes).state))
    }
    return this.#task(replica => this.#agent.longOperation('export', () => write(replica)))
  }

  accept(): void {
    this.#follower.forceReplay()
    this.#server.runner.wake()
  }

  #task<Value>(act: (replica: Replica) => Promise<Value>): Promise<Value> {
    return this.#server.runner.task(() => act(this.#state.replica))
  }

  #keep(snapshot: KeptSnapshot): Taken {
    this.#kept = snapshot
    return snapshot.taken
  }

  /** Takes a snapshot, and stores its hash. Returns null if that was not stored. @throws PartFailed */
  async #mark(replica: Replica): Promise<State | null> {
    const state = await this.#agent.longOperation('snapshot', () =>
      this.#losses.snapshotOf(replica),
    )
    if (state.loss !== null) output.addError(LOSSY_SNAPSHOT, state.loss)
    const hash = Buffer.from(state.hash, 'hex')
    const index = await this.#agent.append({
      after: replica.sequence,
      bytes: encodeBatch({ timeMs: 0, seed: new Uint8Array(0), hash, commands: [] }),
      ms: 0,
      requests: [],
      stateBytes: state.bytes.length,
    })
    if (typeof index !== 'number') return null
    this.#state.confirm(index)
    this.#follower.noteMark(replica, state)
    return state
  }

  async #recheckForEver(): Promise<void> {
    let served = 0
    for (let ms = 0; ;) {
      await pause(Math.min(RECHECK.MS_MAX, Math.max(RECHECK.MS_MIN, RECHECK.SHARE * ms)))
      if (ms >= CHEAP_MS && served === this.#server.served) continue
      const recheck = this.#task(async replica => {
        if (replica.stateHash === null) return
        const start = realNow()
        served = this.#server.served
        await this.#follower.recheck(replica)
        ms = realNow() - start
      })
      await recheck.catch(() => {})
    }
  }
}
