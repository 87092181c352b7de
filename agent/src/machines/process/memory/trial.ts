/** Tries new code on a copy of the state, before anything of it is stored. The errors here are for the operator. */

import { hash, randomBytes } from 'node:crypto'
import type { Result } from '../../../sdk/engine/state-machine.ts'
import { insidesOf } from '../../../sdk/machine/contract/plain-routes.ts'
import { effects } from '../../../sdk/machine/effects.ts'
import { comparedWithFieldsOf } from '../../../sdk/machine/state.ts'
import { isShortForm } from '../../../store/engines/attached/short-form.ts'
import type { Snapshot, TrialOptions } from '../../shared/protocol.ts'
import type { AgentLink } from '../agent-link.ts'
import type { Instantiate } from '../instance.ts'
import { mutedUntil, output } from '../output.ts'
import { realTime } from '../real-clocks.ts'
import { runSlice } from '../time-limit.ts'
import {
  decodeBatch,
  decodeSnapshot,
  fetchSnapshot,
  type KeptSnapshot,
  type Moment,
} from './formats.ts'
import { hasRoomForCopy } from './heap-watch.ts'
import { hashOfResults, Replica, repeating, type State } from './replica.ts'
import { MapFields } from './snapshot-loss.ts'
import { effectWarnings, shapeWarnings } from './warnings.ts'

/** `snapshot` and `restore` are tested after the first sample, after the first two, and so on, up to this number. */
const CUTS_MAX = 20
/** The id of the snapshot from which a copy comes. */
const COPY = 'copy'
const SHOWN_CHARS = 80
const MOVED = 'the stored state has changed meanwhile; try again'

/** A snapshot and restore have changed the state. */
class StateLost extends Error {}

interface Sample {
  /** Errors name the sample by this text. */
  readonly name: string
  readonly bytes: Uint8Array
}

/** `machine deploy --replay`: new code runs the stored batches, and is compared with their results and with the last mark. */
class TrialReplay {
  readonly #replica: Replica
  readonly #options: TrialOptions
  /** The snapshot from which the replica comes. */
  readonly #encoded: Uint8Array
  /** The new code writes snapshots as the old code did, so its state can be compared with a mark. */
  readonly #isComparable: boolean
  /** The first difference that `--force` has let pass. */
  #forced: string | null = null
  /** The commands since the state was last known to be right. */
  #unverified = 0

  /** @param replica has just restored `stored` */
  constructor(
    replica: Replica,
    stored: { readonly snapshot: Snapshot; readonly encoded: Uint8Array },
    options: TrialOptions,
  ) {
    this.#replica = replica
    this.#options = options
    this.#encoded = stored.encoded
    this.#isComparable = this.#isShortForm || this.#hasState(stored.snapshot.stateHash)
  }

  get warnings(): string[] {
    if (this.#forced !== null) return [`${this.#forced}; --force has gone on with that`]
    if (this.#unverified === 0) return []
    const commands = this.#unverified === 1 ? 'command' : `${this.#unverified} commands`
    return [
      `for the last ${commands}, only the results could be compared. What the new code stores for them may differ from before`,
    ]
  }

  /** @throws if it differs, unless that is forced */
  run(bytes: Uint8Array): void {
    const replica = this.#replica
    const batch = decodeBatch(bytes)
    replica.sequence++
    if (batch.commands.length > 0) {
      this.#unverified += batch.commands.length
      const fault = replica.replay(batch)
      if (fault !== null) this.#differs(`in ${replica.nameOf(batch)}, ${fault}`)
    } else if (replica.sequence === this.#options.marked) {
      if (this.#hasState(Buffer.from(batch.hash).toString('hex'))) this.#unverified = 0
      else if (this.#isComparable)
        this.#differs(
          `up to command ${replica.commands}, the replay gives another state than before`,
        )
    }
  }

  get #isShortForm(): boolean {
    return insidesOf(this.#replica.instance.machine) !== null
  }

  #hasState(expected: string): boolean {
    const state = this.#replica.snapshot()
    if (state.hash === expected) return true
    if (!this.#isShortForm) return false
    const earlier = decodeSnapshot(this.#encoded).state
    return hash('sha256', comparedWithFieldsOf(earlier, state.bytes)) === expected
  }

  #differs(how: string): void {
    this.#forced ??= how
    if (this.#options.isLenient) return
    throw new Error(
      `${how}. With --replay, correct only what cannot be stored, and deploy other changes afterwards; --force goes on with what the new code makes of the commands`,
    )
  }
}

export class Trial {
  /** Why the snapshots so far seem to lose a part of the state. It may be one that `restore` computes again. */
  loss: string | null = null
  /** The replica of a run without samples, with the hash of its snapshot. */
  untouched: { readonly replica: Replica; readonly hash: string } | null = null
  readonly warnings: string[] = []
  readonly #agent: AgentLink
  readonly #instantiate: Instantiate
  readonly #losses: LossCheck

  constructor(agent: AgentLink, instantiate: Instantiate) {
    this.#agent = agent
    this.#instantiate = instantiate
    this.#losses = new LossCheck(instantiate)
  }

  /** @returns the state, as the new code stores it */
  async run(options: TrialOptions): Promise<KeptSnapshot> {
    const replica = new Replica(await this.#agent.longOperation('load', this.#instantiate))
    if (options.hasState) await this.#restore(replica, options)
    const kept = await this.keep(replica)
    if (!options.isThorough) {
      this.untouched = { replica, hash: kept.taken.hash }
      return kept
    }
    const { machine } = replica.instance
    this.warnings.push(...shapeWarnings(machine))
    const samples = replica.instance.samples.map((bytes, at) => ({ name: `samples[${at}]`, bytes }))
    await this.#tryFromStart(samples)
    await this.#compare(replica, kept, samples)
    this.warnings.push(...effectWarnings(machine, effects))
    replica.instance.dispose()
    return kept
  }

  /**
   * Tests the version that hands its state over with its recent commands, since it may have no samples. Commands that fail without their
   * state prove nothing.
   */
  async tryRecent(commands: readonly Uint8Array[]): Promise<void> {
    await this.#tryFromStart(commands.map(bytes => ({ name: 'a recent command', bytes }))).catch(
      error => {
        if (error instanceof StateLost) this.loss ??= error.message
      },
    )
  }

  keep(replica: Replica): Promise<KeptSnapshot> {
    return this.#agent.longOperation('snapshot', async () => {
      const state = await this.#losses.snapshotOf(replica)
      const leftOut = insidesOf(replica.instance.machine)?.leftOut
      if (leftOut) this.warnings.push(leftOut)
      this.loss ??= state.loss && output.textOf(state.loss)
      return replica.keep(state)
    })
  }

  async #withFresh<Result>(act: (replica: Replica) => Promise<Result>): Promise<Result> {
    const instance = await this.#agent.longOperation('load', () => mutedUntil(this.#instantiate))
    return act(new Replica(instance)).finally(instance.dispose)
  }

  async #restore(replica: Replica, options: TrialOptions): Promise<void> {
    const { upTo } = options
    const agent = this.#agent
    const stored = await fetchSnapshot(agent.source)
    if (stored === null) throw new Error(MOVED)
    await agent.longOperation('restore', () => replica.restore(stored.snapshot, stored.encoded))
    if (replica.sequence >= upTo) return
    const replay = await agent.longOperation(
      'snapshot',
      () => new TrialReplay(replica, stored, options),
    )
    while (replica.sequence < upTo) {
      const batches = await agent.source.readBatches(replica.sequence)
      if (batches === null) throw new Error(MOVED)
      await agent.longOperation('apply', () => {
        for (const { bytes } of batches.slice(0, upTo - replica.sequence)) replay.run(bytes)
      })
    }
    this.warnings.push(...replay.warnings)
  }

  /** Runs the first samples on the initial state, and all others after a snapshot. */
  async #tryFromStart(samples: readonly Sample[]): Promise<void> {
    for (let cut = 1; cut <= Math.min(samples.length, CUTS_MAX); cut++) {
      const before = samples.slice(0, cut)
      await this.#withFresh(async replica => {
        await this.#answers(replica, before, this.#momentAfter(replica))
        await this.#compare(replica, await this.keep(replica), [...samples.slice(cut), ...before])
      })
    }
  }

  /** A copy that comes from the snapshot must behave like the original, which the samples change. @throws StateLost */
  #compare(original: Replica, kept: KeptSnapshot, samples: readonly Sample[]): Promise<void> {
    const moment = this.#momentAfter(original)
    return this.#withFresh(async copy => {
      const { hash } = await this.#agent.longOperation('restore', () => {
        copy.restore({ ...kept.taken, id: COPY, timeMs: moment.timeMs }, kept.encoded)
        return copy.snapshot()
      })
      const expected = await this.#answers(original, samples, moment)
      for (const [at, result] of (await this.#answers(copy, samples, moment)).entries()) {
        const before = expected[at] as Result
        if (hashOfResults([result]).equals(hashOfResults([before]))) continue
        throw new StateLost(
          `${samples[at]?.name} answers ${textOf(before)}, but after a snapshot and restore ${textOf(result)}. So they lose a part of the state, or apply is not deterministic`,
        )
      }
      if (hash === kept.taken.stateHash) return
      throw new StateLost(
        'a snapshot differs after a restore, so they lose or change a part of the state. The same state must give the same bytes',
      )
    })
  }

  #answers(replica: Replica, samples: readonly Sample[], moment: Moment): Promise<Result[]> {
    const run = ({ name, bytes }: Sample): Result[] => {
      const command = { bytes, idempotency: null }
      const { results, failure } = runSlice([command], each => replica.apply(each, moment))
      if (failure === null) return results
      const when =
        replica.origin === COPY ? ' after a snapshot and restore, which lose something' : ''
      const message = `apply fails for ${name}${when}: ${output.textOf(failure.thrown)}`
      throw when === '' ? new Error(message) : new StateLost(message)
    }
    return this.#agent.longOperation('apply', () => repeating(moment, () => samples.flatMap(run)))
  }

  #momentAfter(replica: Replica): Moment {
    const { indexBase } = this.#agent.view
    return { timeMs: Math.max(replica.timeMs, realTime()), seed: randomBytes(16), indexBase }
  }
}

function textOf(result: Result): string {
  if (result.kind === 'rejected') return result.code
  const text = Buffer.from(result.value ?? [])
    .toString()
    .trim()
  return text === '' ? 'nothing' : text.slice(0, SHOWN_CHARS)
}

/**
 * The fields of a `Map` are no loss if they come back: they may be constants, or the state machine's `snapshot` may store them itself.
 * So a snapshot that has met such fields is restored into a new instance, whose Maps must then have the same fields.
 */

export class LossCheck {
  readonly #instantiate: Instantiate
  /** The last fields that were checked. */
  #checked = { digest: '', areKept: false }

  constructor(instantiate: Instantiate) {
    this.#instantiate = instantiate
  }

  /** The replica's snapshot, without a `loss` that a restore disproves. @throws PartFailed */
  async snapshotOf(replica: Replica): Promise<State> {
    const state = replica.snapshot()
    // A short form never brings such fields back.
    if (!(state.loss instanceof MapFields) || isShortForm(replica.instance.machine)) return state
    const { digest } = state.loss
    if (digest !== this.#checked.digest) {
      if (!hasRoomForCopy()) return state
      const restored = await this.#digestOfCopy(replica, state).catch(() => null)
      this.#checked = { digest, areKept: restored === digest }
    }
    return this.#checked.areKept ? { ...state, loss: null } : state
  }

  async #digestOfCopy(replica: Replica, state: State): Promise<string | null> {
    const { taken, encoded } = replica.keep(state)
    const copy = new Replica(await mutedUntil(this.#instantiate))
    try {
      copy.restore({ ...taken, id: replica.origin, timeMs: replica.timeMs }, encoded)
      const { loss } = copy.snapshot()
      return loss instanceof MapFields ? loss.digest : null
    } finally {
      copy.instance.dispose()
    }
  }
}
