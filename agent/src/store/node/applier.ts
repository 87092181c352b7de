import { hash } from 'node:crypto'
import { Prng } from '../../lib/pure/prng.ts'
import { decodeConfiguration, encodeConfiguration } from '../../raft/codec.ts'
import type { Configuration } from '../../raft/configuration.ts'
import type { Effect } from '../../raft/inputs-and-effects.ts'
import { asLogIndex, type Entry, type LogPosition } from '../../raft/types.ts'
import type { CommittedEntry, Result, StateMachine } from '../../sdk/engine/state-machine.ts'
import type { LogStore } from '../log/log-store.ts'
import type { StateHashReport } from './divergence.ts'
import type { EngineGuard } from './engine-guard.ts'
import { decodeEnvelope } from './envelope.ts'
import type { FaultPointHook } from './fault-points.ts'
import type { Stopwatch } from './metrics.ts'

type Apply = Extract<Effect, { kind: 'apply' }>
type AppliedMachine = Pick<
  StateMachine<never, unknown>,
  'apply' | 'applied' | 'hashContent' | 'checkpoint' | 'checkpointDue'
>

/**
 * Maximum number of entries in one transaction: enough to spread its cost, few enough not to block
 * the event loop for long.
 */
const BATCH_ENTRIES_MAX = 1024
const READ_BYTES_MAX = 1024 * 1024
/** Applied command bytes after which a state machine runs a checkpoint, if it does not know when one is due. */
const CHECKPOINT_BYTES = 16 * 1024 * 1024

/** A batch that the state machine has applied. */
export interface AppliedBatch {
  readonly entries: readonly CommittedEntry[]
  readonly results: readonly (Result | null)[]
  /** membership changes in the batch, in order */
  readonly configurations: readonly Configuration[]
  /** the state hash after the batch if its last entry is a `check`; else null */
  readonly check: StateHashReport | null
  /** size of the commands in the batch */
  readonly commandBytes: number
}

/** In a log below this feature level, the state hash of a check includes no data. */
const CONTENT_LEVEL = 3
/** One of so many checks includes data, on average: writes wait while they are read. */
const CHECKS_PER_CONTENT = 6

/** Result of an entry that the operator has told the nodes to skip. */
const SKIPPED: Result = { kind: 'rejected', code: 'SKIPPED' }

export interface ApplierEvents {
  /** The batch is applied and visible to reads. */
  onApplied(batch: AppliedBatch): void
  /** The state machine failed, or it contradicts the log. The node must stop. */
  onError(error: unknown): void
  readonly reach: FaultPointHook
  /** Resolves when the log has stored that the queued entries are committed. Membership changes wait for it. */
  readonly commitStored?: () => Promise<void>
  readonly engineGuard?: Pick<EngineGuard, 'beforeApply' | 'stateAt'> | undefined
}

/** Passes committed entries to the state machine: in order, one batch at a time. */
export class Applier {
  readonly #log: Pick<LogStore, 'read'>
  readonly #machine: AppliedMachine
  readonly #events: ApplierEvents
  readonly #stopwatch: Stopwatch
  #skipped: ReadonlySet<number> = new Set()
  #queue: Apply[] = []
  #running: Promise<void> | null = null
  #checkpoint: Promise<void> | null = null
  #sinceCheckpoint = 0
  /** active membership after the last applied entry, encoded */
  #configuration: Uint8Array = new Uint8Array(0)

  constructor(
    log: Pick<LogStore, 'read'>,
    machine: AppliedMachine,
    events: ApplierEvents,
    stopwatch: Stopwatch,
  ) {
    this.#log = log
    this.#machine = machine
    this.#events = events
    this.#stopwatch = stopwatch
  }

  /**
   * @param configuration active membership before the next entry
   * @param skipped log indexes of commands that must not be executed
   */
  start(configuration: Configuration, skipped: readonly number[] = []): void {
    this.#skipped = new Set(skipped)
    this.#configuration = encodeConfiguration(configuration)
  }

  /** The state machine was replaced by a snapshot with this membership. */
  onSnapshotInstalled(configuration: Uint8Array): void {
    this.#configuration = configuration
  }

  submit(apply: Apply): void {
    this.#queue.push(apply)
  }

  /** Entries are queued, and no batch is running. */
  get hasQueued(): boolean {
    return this.#running === null && this.#queue.length > 0
  }

  /** Starts applying the queued entries unless a batch is running. Call it once per event-loop tick. */
  applyQueued(): void {
    if (this.#running !== null || this.#queue.length === 0) return
    this.#running = this.#run().then(
      () => {
        this.#running = null
        this.applyQueued()
      },
      // `#running` stays set: after an error nothing more is applied.
      error => this.#events.onError(error),
    )
  }

  /** Waits for the running batch and checkpoint. Queued entries are dropped. */
  async drained(): Promise<void> {
    this.#queue = []
    await this.#running
    await this.#checkpoint
  }

  async #run(): Promise<void> {
    while (true) {
      const apply = this.#queue.shift()
      if (apply === undefined) return
      if (apply.entries !== null) await this.#applyAll(this.#joinQueued(apply.entries))
      else await this.#readAndApply(apply)
    }
  }

  /** Adds the entries queued meanwhile, so that they share the transaction. */
  #joinQueued(entries: readonly Entry[]): readonly Entry[] {
    let joined = entries
    while (joined.length < BATCH_ENTRIES_MAX) {
      const next = this.#queue[0]?.entries
      if (next === undefined || next === null) break
      joined = [...joined, ...next]
      this.#queue.shift()
    }
    return joined
  }

  /** Entries from before the last restart are on disk only. */
  async #readAndApply({ from, upTo }: Apply): Promise<void> {
    let next = from
    while (next <= upTo) {
      const entries = await this.#log.read(next, upTo, READ_BYTES_MAX)
      await this.#applyAll(entries)
      next = asLogIndex(next + entries.length)
    }
  }

  async #applyAll(entries: readonly Entry[]): Promise<void> {
    for (let at = 0; at < entries.length;) {
      const end = batchEnd(entries, at)
      await this.#applyBatch(entries.slice(at, end))
      at = end
    }
  }

  async #applyBatch(taken: readonly Entry[]): Promise<void> {
    const changes = taken.filter(entry => entry.kind === 'configuration')
    if (changes.length > 0) await this.#events.commitStored?.()
    this.#configuration = changes.at(-1)?.payload ?? this.#configuration
    const isSkipped = taken.map(({ kind, index }) => kind === 'command' && this.#skipped.has(index))
    const entries = taken.map((entry, at) =>
      isSkipped[at] ? withoutCommand(entry) : committed(entry),
    )
    const began = this.#stopwatch.start()
    this.#events.engineGuard?.beforeApply(entries)
    this.#events.reach('apply:before')
    const applied = this.#machine.apply(entries, this.#configuration)
    // No `await` for a synchronous result: it would delay the response by a microtask.
    const returned = applied instanceof Promise ? await applied : applied
    const results = isSkipped.includes(true)
      ? returned.map((result, at) => (isSkipped[at] && result !== null ? SKIPPED : result))
      : returned
    this.#events.reach('apply:after')
    this.#stopwatch.stop(began)
    const configurations = changes.map(({ payload }) => decodeConfiguration(payload))
    const last = taken.at(-1)
    const check = last?.kind === 'check' ? await this.#report(last) : null
    let commandBytes = 0
    for (const { command } of entries) commandBytes += command?.length ?? 0
    this.#events.onApplied({ entries, results, configurations, check, commandBytes })
    this.#checkpointWhenDue(commandBytes)
  }

  /**
   * The state hash after a `check` entry. The hash over entries and results does not show whether a
   * command had the same effect on all nodes, so some checks add a hash over a part of the data.
   */
  async #report(check: Entry): Promise<StateHashReport> {
    const { index, term, chainHash } = this.#machine.applied()
    if (check.payload.length > 0) {
      const state = await this.#events.engineGuard?.stateAt(index)
      return { index, term, stateHash: chainHash, state }
    }
    const { featureLevel } = decodeConfiguration(this.#configuration)
    const isDue = new Prng(index).next() % CHECKS_PER_CONTENT === 0
    const content =
      isDue && featureLevel >= CONTENT_LEVEL ? await this.#machine.hashContent?.(index) : undefined
    if (content === undefined) return { index, term, stateHash: chainHash }
    const stateHash = hash('sha256', Buffer.concat([chainHash, content]), 'buffer')
    return { index, term, stateHash }
  }

  #checkpointWhenDue(bytes: number): void {
    this.#sinceCheckpoint += bytes
    if (this.#checkpoint !== null) return
    if (!(this.#machine.checkpointDue?.() ?? this.#sinceCheckpoint >= CHECKPOINT_BYTES)) return
    this.#sinceCheckpoint = 0
    this.#events.reach('checkpoint:before')
    this.#checkpoint = this.#machine.checkpoint().then(
      () => {
        this.#events.reach('checkpoint:after')
        this.#checkpoint = null
      },
      error => this.#events.onError(error),
    )
  }
}

/**
 * End of the batch that begins at `at`. A `check` entry ends a batch, because its state hash is
 * read right after it. So does a change of membership: a state machine that commits in the middle of
 * a batch must know the membership at that place.
 */
export function batchEnd(entries: readonly Entry[], at: number): number {
  const most = Math.min(entries.length, at + BATCH_ENTRIES_MAX)
  for (let end = at; end < most; end++) {
    const kind = entries[end]?.kind
    if (kind === 'check' || kind === 'configuration') return end + 1
  }
  return most
}

function withoutCommand({ index, term }: Entry): CommittedEntry {
  return { position: { index, term }, command: null, timeMs: 0, idempotency: null }
}

/** Entries other than commands only advance the position of the state machine. */
export function committed(entry: Entry): CommittedEntry {
  if (entry.kind !== 'command') return withoutCommand(entry)
  const position: LogPosition = { index: entry.index, term: entry.term }
  // Listed field by field: a spread is measurably slower here.
  const { command, timeMs, idempotency } = decodeEnvelope(entry.payload)
  return { position, command, timeMs, idempotency }
}
