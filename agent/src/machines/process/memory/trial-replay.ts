/** `machine deploy --replay`: new code runs the stored batches, and is compared with their results and with the last mark. */
import { hash } from 'node:crypto'
import { insidesOf } from '../../../sdk/machine/contract/plain-routes.ts'
import { comparedWithFieldsOf } from '../../../sdk/machine/state.ts'
import type { Snapshot, TrialOptions } from '../../shared/protocol.ts'
import { decodeBatch, decodeSnapshot } from './formats.ts'
import type { Replica } from './replica.ts'

export class TrialReplay {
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
