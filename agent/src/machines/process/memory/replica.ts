/** One copy of the state: an instance of the user's code, and how far it has got. It knows nothing of requests. */
import { createHash, hash } from 'node:crypto'
import { ByteWriter } from '../../../lib/pure/bytes.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { DROPPED, KEY_REUSED, KEYS_FULL } from '../../../sdk/engine/idempotency.ts'
import type { Result } from '../../../sdk/engine/state-machine.ts'
import { decode } from '../../../sdk/machine/cbor/decode.ts'
import type { CommandKey } from '../../../sdk/machine/contract/command-keys.ts'
import { applyOrReject } from '../../../sdk/machine/contract/commands.ts'
import { comparedState, NEW_INSTANCE } from '../../../sdk/machine/contract/plain-routes.ts'
import { guardedRun } from '../../../sdk/machine/effects.ts'
import type { Snapshot } from '../../shared/protocol.ts'
import { keepingBuiltIns, type Pollution, repairBuiltIns, takePollution } from '../built-ins.ts'
import type { Instance } from '../instance.ts'
import type { Command, MachineRoutes, Present } from '../machine-state.ts'
import { muted, output } from '../output.ts'
import { runSlice } from '../time-limit.ts'
import { CHECKPOINT_BYTES_MAX, Checkpoint, CheckpointBudget } from './checkpoint.ts'
import { atMoment } from './determinism.ts'
import {
  type CommandBatch,
  decodeSnapshot,
  encodeSnapshot,
  KeptSnapshot,
  type Moment,
  noProgress,
  PART_BYTES,
  type Progress,
} from './formats.ts'
import { prototypeAssignments } from './prototype-watch.ts'
import { watchLosses } from './snapshot-loss.ts'

const NO_SEED = new Uint8Array(0)
const RECENT_COMMANDS = 6

/** The message names the part of the user's code that has failed. */
export class PartFailed extends Error {
  override readonly name = 'PartFailed'

  constructor(part: string, cause: unknown) {
    super(`${part} fails: ${output.textOf(cause)}`)
    output.addError(part, cause)
  }
}

/** What the user's `snapshot` has returned. */
export interface State {
  readonly bytes: Uint8Array
  readonly hash: string
  /** Says what the snapshot has certainly left out. */
  readonly loss: Error | null
}

/** All that is needed to build a replica again, without its instance. */
export interface Remains
  extends Pick<Replica, 'sequence' | 'index' | 'stateHash' | 'origin' | 'recent'> {
  readonly checkpoint: Checkpoint
  readonly progress: Progress
}

export class Replica implements Present {
  readonly instance: Instance
  /** The last stored batch that the replica has run. */
  sequence = 0
  /** The log index of that batch; 0 after a restore. */
  index = 0
  /** The hash that the state must have. It is null if a command has run since the last mark. */
  stateHash: string | null = null
  /** The id of the snapshot from which the replica was restored. */
  origin = ''
  /** The last commands that the replica has run, oldest first. */
  readonly recent: Uint8Array[] = []
  /** The replica's last snapshot was small and complete, so it may have a checkpoint. */
  isSmall = true
  checkpoint: Checkpoint | null = null
  readonly #prototypeChecks = new CheckpointBudget()
  #progress: Progress = noProgress()
  /**
   * Batches of format 1 may have commands that write into built-in objects, and the results of later commands may depend on those writes.
   * So the writes are put back while a stored batch is replayed, and undone afterwards.
   */
  #pollution: readonly Pollution[] = []

  constructor(instance: Instance) {
    this.instance = instance
  }

  get routes(): MachineRoutes {
    return this.instance
  }

  /** The time of a command never falls. */
  get timeMs(): number {
    return this.#progress.timeMs
  }

  get commands(): number {
    return this.#progress.commands
  }

  /** This is null if the replica has no checkpoint. */
  get remains(): Remains | null {
    const { checkpoint, sequence, index, stateHash, origin, recent } = this
    const progress = this.#progress
    return checkpoint && { checkpoint, sequence, index, stateHash, origin, recent, progress }
  }

  /** @throws PartFailed */
  restore(snapshot: Snapshot, encoded: Uint8Array): void {
    const { progress, state } = decodeSnapshot(encoded)
    this.#restoreState(state, { timeMs: snapshot.timeMs, seed: Buffer.from(snapshot.id) })
    this.#progress = progress
    this.at(snapshot)
  }

  /** @returns whether the commands since the checkpoint have given the same results. @throws what the user's code throws */
  revive({ progress, ...fields }: Remains): boolean {
    const { state, since } = fields.checkpoint
    this.#restoreState(new Uint8Array(state), { timeMs: progress.timeMs, seed: NO_SEED })
    this.#progress = progress
    Object.assign(this, fields)
    return [...since].every(([moment, commands]) => {
      const results = repeating(moment, () =>
        commands.map(({ bytes, index }) => this.#execute(bytes, index, moment)),
      )
      return hashOfResults(results).equals(hashOfResults(commands.map(({ result }) => result)))
    })
  }

  #restoreState(state: Uint8Array, moment: Moment): void {
    callPart('restore', moment, () => {
      const result: unknown = this.instance.machine.restore(state)
      if (result instanceof Promise) throw new TypeError('restore must not be async')
    })
  }

  /** Notes that the replica has the state of this snapshot. */
  at(snapshot: Snapshot): this {
    this.sequence = snapshot.sequence
    this.stateHash = snapshot.stateHash
    this.origin = snapshot.id
    this.isSmall = snapshot.stateBytes <= CHECKPOINT_BYTES_MAX
    return this
  }

  /** @throws PartFailed */
  snapshot(): State {
    const { machine } = this.instance
    return callPart('snapshot', { timeMs: this.timeMs, seed: NO_SEED }, () => {
      const { result: bytes, loss } = watchLosses((): unknown => machine.snapshot())
      if (!(bytes instanceof Uint8Array))
        throw new TypeError('snapshot must return bytes, and must not be async')
      return { bytes, hash: hash('sha256', comparedState(machine, bytes)), loss }
    })
  }

  /**
   * If `snapshot` fails or reaches the time limit, there is no checkpoint, and the next mark reports the error. Only the first
   * checkpoint is searched for lost data, because that search is slow.
   */
  takeCheckpoint(): void {
    const take = () => runSlice([this.instance.machine], machine => machine.snapshot()).results[0]
    const { result, loss } = callPart('snapshot', { timeMs: this.timeMs, seed: NO_SEED }, () =>
      this.checkpoint === null ? watchLosses(take) : { result: take(), loss: null },
    )
    this.setCheckpoint(loss === null ? result : null)
  }

  /** @param state what `snapshot` has just returned */
  setCheckpoint(state: unknown): void {
    const fits = state instanceof Uint8Array && state.length <= CHECKPOINT_BYTES_MAX
    this.isSmall = fits
    this.checkpoint = fits ? new Checkpoint(state) : null
  }

  keep(state: State): KeptSnapshot {
    const encoded = encodeSnapshot(this.#progress, state.bytes)
    return new KeptSnapshot(encoded, {
      sequence: this.sequence,
      commands: this.#progress.commands,
      parts: Math.ceil(encoded.length / PART_BYTES),
      bytes: encoded.length,
      hash: hash('sha256', encoded),
      stateBytes: state.bytes.length,
      stateHash: state.hash,
    })
  }

  /**
   * Runs a new command; call it inside `atMoment`.
   * @throws what the user's code throws. Only `remains` is then of use
   */
  apply(command: Command, moment: Moment): Result {
    const { bytes, idempotency } = command
    command.onStart?.()
    // The batch stores the key that is chosen here, so a replay does not search.
    if (idempotency !== null) this.#locate(idempotency, moment.timeMs)
    return this.#once(command, moment, index => {
      const assignments = prototypeAssignments()
      const result = keepingBuiltIns(() => this.#execute(bytes, index, moment))
      if (prototypeAssignments() > assignments) this.#checkPrototypes(bytes)
      this.checkpoint?.add(moment, { bytes, index, result })
      return result
    })
  }

  /** Returns the stored result for this key, and changes nothing. */
  recall(idempotency: CommandKey, timeMs: number): Result | null {
    this.#locate(idempotency, timeMs)
    const stored = this.#progress.results.find(idempotency.key, timeMs)
    if (stored === null) return null
    const isSame = Buffer.compare(stored.requestHash, idempotency.requestHash) === 0
    return isSame ? stored.result : KEY_REUSED
  }

  #locate(idempotency: CommandKey, timeMs: number): void {
    idempotency.locate?.(key => {
      const { requestHash, result } = this.#progress.results.find(key, timeMs) ?? {}
      if (requestHash === undefined || result === undefined) return null
      return { requestHash, hasRun: result.kind === 'done' || result.code === DROPPED.code }
    })
  }

  /**
   * The snapshot of a short form throws if an object in the state has got another prototype. If the command's arguments lack the
   * name `__proto__`, the assignment is probably the author's own, so it is checked only while that costs little.
   */
  #checkPrototypes(command: Uint8Array): void {
    const { machine } = this.instance
    if (!(NEW_INSTANCE in machine)) return
    const text = Buffer.from(command).toString('latin1').toLowerCase()
    if (text.includes('__proto__')) machine.snapshot()
    else if (this.isSmall) this.#prototypeChecks.spend(() => machine.snapshot())
  }

  /** Runs all commands of a stored batch, even if one throws. @returns how that differs from their first run */
  replay(batch: CommandBatch): string | null {
    const thrown: unknown[] = []
    const run = (command: Command): Result[] => {
      try {
        return [this.#once(command, batch, index => this.#execute(command.bytes, index, batch))]
      } catch (error) {
        this.#progress.commands++
        thrown.push(error)
        return []
      }
    }
    this.checkpoint = null
    const results = repeating(batch, () => this.#polluted(() => batch.commands.flatMap(run)))
    if (thrown.length > 0) return `the replay fails: ${output.textOf(thrown[0])}`
    if (hashOfResults(results).equals(batch.hash)) return null
    return 'the replay gives other results than the clients were told'
  }

  /** Names the batch that has just run, as in `commands 7 to 8 (hold, buy) of 2026-03-01T14:05:00.250Z`. It shows no arguments. */
  nameOf({ commands, timeMs }: CommandBatch): string {
    const last = this.commands
    const first = last - commands.length + 1
    const numbers = first === last ? `command ${last}` : `commands ${first} to ${last}`
    const calls = NEW_INSTANCE in this.instance.machine ? commands : []
    const names = new Set(
      calls.flatMap(({ bytes }) => parsedOrNull(() => Object.keys(decode(bytes))[0]) ?? []),
    )
    const listed = names.size === 0 ? '' : ` (${[...names].join(', ')})`
    return `${numbers}${listed} of ${new Date(timeMs).toISOString()}`
  }

  #polluted<Value>(act: () => Value): Value {
    repairBuiltIns()
    for (const { owner, key, value } of this.#pollution) owner[key] = value
    try {
      return act()
    } finally {
      this.#pollution = takePollution()
    }
  }

  /** If `execute` throws, the progress stays as it was. */
  #once(
    { bytes, idempotency }: Command,
    moment: Moment,
    execute: (index: number) => Result,
  ): Result {
    const { timeMs, indexBase = 0 } = moment
    const progress = this.#progress
    const run = (): Result => execute(indexBase + progress.commands + 1)
    this.stateHash = null
    const result = idempotency === null ? run() : this.#withKey(idempotency, moment, run)
    progress.commands++
    progress.timeMs = timeMs
    if (this.recent.push(bytes) > RECENT_COMMANDS) this.recent.shift()
    return result
  }

  #withKey(idempotency: CommandKey, moment: Moment, run: () => Result): Result {
    const { results } = this.#progress
    const { timeMs, keepsYoung } = moment
    if (keepsYoung && !results.hasRoomFor(idempotency.key, timeMs)) return KEYS_FULL
    const result = results.runOnce(idempotency, timeMs, run, moment)
    for (const { code, ...key } of result === KEY_REUSED ? [] : (idempotency.failures ?? []))
      results.runOnce(key, timeMs, () => ({ kind: 'rejected', code }), moment)
    return result
  }

  /** The user's code may change or keep the bytes that it gets, and reuse those that it returns, so both are copied. */
  #execute(bytes: Uint8Array, index: number, { timeMs }: Moment): Result {
    const result = applyOrReject({ index, timeMs }, context =>
      this.instance.machine.apply(new Uint8Array(bytes), context),
    )
    const hasValue = result.kind === 'done' && result.value !== null
    return hasValue ? { kind: 'done', value: new Uint8Array(result.value) } : result
  }
}

/** Runs commands that no client waits for. They print nothing, and do not use the network. */
export function repeating<Value>(moment: Moment, act: () => Value): Value {
  return muted(() => guardedRun('repeated', () => atMoment(moment, act)))
}

function callPart<Result>(part: string, moment: Moment, act: () => Result): Result {
  try {
    return muted(() => atMoment(moment, act))
  } catch (error) {
    throw new PartFailed(part, error)
  }
}

/** This hash is stored in each batch, so how it is computed never changes. */
export function hashOfResults(results: readonly Result[]): Buffer {
  const writer = new ByteWriter()
  for (const result of results) {
    if (result.kind === 'rejected') writer.u8(0).ascii(result.code)
    else if (result.value === null) writer.u8(1)
    else writer.u8(2).bytes(result.value)
  }
  return createHash('sha256').update(writer.view()).digest()
}
