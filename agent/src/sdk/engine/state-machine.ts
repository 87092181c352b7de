/**
 * The interface of replicated state machines, and the checks that all implementations share.
 *
 *     client ──▶ leader ──▶ Raft log, on the disks of a majority
 *       ▲                                  │ committed entries
 *       │                                  ▼
 *       └──────── result ──────── StateMachine.apply, on every node
 *
 * Every node applies the same committed entries in the same order. `node/applier.ts` calls `apply`
 * batch by batch and answers the client with the result.
 *
 * The state may reach the disk later than the response reaches the client. The shipped SQLite state
 * machine commits some seconds after `apply`. Nothing is lost by that: a committed entry is in
 * the Raft log of a majority, the applied position is stored in the same transaction as the data,
 * and the log keeps every entry above `durablePosition`. After a crash the node reads the stored
 * position and applies the entries after it again.
 *
 * What must never happen:
 * - Position and data are stored apart. Nodes A, B and C apply "increment" at index 7. A stores the
 *   data, crashes before it stores the position, and applies index 7 again: A has counted twice,
 *   and differs from B and C for good.
 * - A result depends on a clock, on randomness or on the environment. A and B then compute
 *   different states from the same log, and a client reads one or the other.
 *
 * The state hash (`state-hash.ts`) detects both: the nodes compare it at the same position.
 */

import { UnreadableFile } from '../../lib/pure/unreadable-file.ts'
import type { Identity, LogIndex, LogPosition } from '../../raft/types.ts'

type Awaitable<T> = T | Promise<T>

/**
 * Position of the last applied entry. Stored in one transaction with the data, and part of every
 * snapshot.
 * @example
 * const advance = (before: Applied, { position }: CommittedEntry, chainHash: Uint8Array): Applied =>
 *   ({ ...position, configuration: before.configuration, chainHash })
 */
export interface Applied extends LogPosition {
  /**
   * Active cluster membership after this position. Opaque to the state machine; empty in a new
   * one.
   */
  readonly configuration: Uint8Array
  /**
   * State hash: 32 bytes over every entry and its result (see `StateHash`), zeros in a new state
   * machine. Replicas at the same position must have the same hash.
   */
  readonly chainHash: Uint8Array
}

/**
 * The whole state at one position. It does not change while further entries are applied. Must be
 * released.
 * @example
 * const viewOf = (applied: Applied, copyOfState: Uint8Array): SnapshotView => ({
 *   applied,
 *   writeTo: file => writeFile(file, gzipSync(copyOfState), { flush: true }),
 *   release() {},
 * })
 */
export interface SnapshotView {
  readonly applied: Applied
  /**
   * Writes the whole state to `file`, replacing an existing file, and fsyncs it. Does not fsync the
   * directory: the caller has to, before it relies on the name.
   */
  writeTo(file: string): Promise<void>
  /** Frees what the view holds. `writeTo` must not be called afterwards. */
  release(): void
}

/** Which cluster a backup comes from, and its last applied entry. */
export interface BackupInfo {
  readonly clusterId: string
  readonly applied: LogPosition
  /** As in `Applied`. Without it, a restored cluster loses the schedule of its backups. */
  readonly configuration?: Uint8Array
}

/** First position of a new cluster that is created from a backup. */
export interface ClusterStart {
  /** above the position in the backup */
  readonly position: LogPosition
  /** active cluster membership at this position */
  readonly configuration: Uint8Array
}

/**
 * A committed log entry. It is durable on this node.
 * @example
 * const commandsIn = (entries: readonly CommittedEntry[]) =>
 *   entries.map(({ command }) => command).filter(command => command !== null)
 */
export interface CommittedEntry {
  readonly position: LogPosition
  /**
   * Null for Raft's own entries (no-ops, membership changes): they advance position and hash, and
   * do nothing else.
   */
  readonly command: Uint8Array | null
  /**
   * When the leader proposed the entry, Unix ms by the leader's clock. The only time a state
   * machine may use. It may go backwards from one entry to the next, because clocks of leaders
   * differ.
   */
  readonly timeMs: number
  /** Null: the client sent no `Idempotency-Key`, so a repeated request takes effect again. */
  readonly idempotency: Idempotency | null
}

/**
 * Identifies one client request, so that it takes effect once even if the client repeats it.
 * @example
 * const isRetry = (first: Idempotency, next: Idempotency) =>
 *   first.key === next.key && Buffer.compare(first.requestHash, next.requestHash) === 0
 */
export interface Idempotency {
  /** The client's `Idempotency-Key`: 1–255 printable ASCII characters. */
  readonly key: string
  /** SHA-256 of the command. The same key with another command is rejected. */
  readonly requestHash: Uint8Array
  /** The built-in state machines forget no key of the last minute to make room for this one. It is set from feature level 11 on. */
  readonly keepsYoung?: true
}

/**
 * Result of an entry, equal on every replica. `rejected`: the command could not be executed and
 * changed nothing. The rejection is recorded like any result, and the applied position advances.
 * @example
 * const resultOfSale = (stock: number): Result =>
 *   stock > 0 ? { kind: 'done', value: null } : { kind: 'rejected', code: 'SOLD_OUT' }
 */
export type Result =
  | { readonly kind: 'done'; readonly value: Uint8Array | null }
  | { readonly kind: 'rejected'; readonly code: string }

/**
 * Code of the result of a command at which the `apply` of a user's engine has failed. Unlike a rejected command, it may
 * have changed the state. It is stored and hashed, so it has no message. No user's code can reject with it.
 */
export const COMMAND_FAILED = 'failed'

/** Code of the result of a command that has not run, because there is no room for its `Idempotency-Key`. No user's code can reject with it. */
export const NO_ROOM_FOR_KEY = 'keys-full'

/**
 * The state machine has applied another entry at this index. The node stops and keeps its files.
 * @example
 * const appliedInTerm2 = entryAt({ index: 7, term: 2 }).position
 * assert.throws(() => countApplied(appliedInTerm2, [entryAt({ index: 7, term: 3 })]), Divergence)
 */
export class Divergence extends Error {
  override readonly name = 'Divergence'
}

/**
 * An entry between the applied position and the next entry is missing. The node stops and keeps its
 * files.
 * @example
 * const appliedUpTo7 = entryAt({ index: 7, term: 2 }).position
 * assert.throws(() => countApplied(appliedUpTo7, [entryAt({ index: 9, term: 2 })]), Gap)
 */
export class Gap extends Error {
  override readonly name = 'Gap'
}

/**
 * Bytes of a file have changed or are missing. Nothing from the file may be served or sent to
 * peers; the other nodes have the data. Not for files of another cluster, node, schema version or
 * kind of state machine: they are intact, and get a plain Error.
 * @example
 * async function readState(file: string): Promise<Uint8Array> {
 *   const packed = await readFile(file)
 *   try {
 *     return gunzipSync(packed)
 *   } catch (cause) {
 *     throw new MachineDamaged(file, 'it cannot be unpacked', { cause })
 *   }
 * }
 */
export class MachineDamaged extends Error {
  override readonly name = 'MachineDamaged'
  /** Path of the damaged file: the state machine's own, or the snapshot being read. */
  readonly file: string

  constructor(file: string, problem: string, options?: ErrorOptions) {
    super(`${file} is damaged: ${problem}`, options)
    this.file = file
  }
}

/** A query has failed, but the storage is intact. The node goes on; after any other error of a query it stops. */
export class QueryFailed extends Error {
  override readonly name = 'QueryFailed'

  constructor(cause: unknown) {
    super(cause instanceof Error ? `the query failed: ${cause.message}` : 'the query failed', {
      cause,
    })
  }
}

/** A file that the disk cannot read is as good as damaged. Returns other errors unchanged. */
export function toMachineDamaged(error: unknown): unknown {
  if (!(error instanceof UnreadableFile)) return error
  return new MachineDamaged(error.path, 'the disk cannot read it', { cause: error.cause })
}

/**
 * A replicated state machine. Its results may depend on its state and on the entry only: not on a
 * clock, randomness, the environment or an undefined order of iteration.
 *
 * A command that cannot be executed (undecodable, violated constraint, failed comparison) gives a
 * `rejected` result. Every other error (disk full, I/O) must be thrown, and nothing of the batch
 * may stay applied: recorded as a result, an error of one node would make that node differ from the
 * others for good. Each error of `apply`, `checkpoint` or `restore` stops the node, which cannot
 * tell a bug from failing storage, nor what has stayed applied. So catch the errors of your own
 * logic, roll the command back, and return `rejected`.
 * @example
 * // As a node does after a restart. Entries that the machine already has change nothing.
 * async function replay(log: readonly CommittedEntry[], machine: StateMachine<never, unknown>) {
 *   await machine.apply(log, machine.applied().configuration)
 *   return machine.checkpoint()
 * }
 */
export interface StateMachine<Query, Answer> {
  /**
   * `durable`: the state survives a restart. `memory`: the node restores the newest snapshot and
   * replays the log.
   */
  readonly storage: 'durable' | 'memory'
  /**
   * Opens or creates the files. Must be called first.
   * @param onLateDamage if given, large files may be verified after this call; it gets the error
   * @returns the applied position; index 0 if new
   * @throws MachineDamaged | Error if the files belong to another identity
   */
  open(identity: Identity, onLateDamage?: (error: unknown) => void): Awaitable<Applied>
  /**
   * Applies a batch in log order and resolves when `query` sees it. Files must hold a whole number
   * of batches and the position of the last entry, written in ONE transaction. A crash may take
   * back the newest batches: the log gives their entries again. Entries at or below the applied
   * position are skipped (result null). Results must not depend on where a batch begins or ends.
   * @param configuration cluster membership after the last entry, to be stored in the same
   *   transaction. In a running node, only the last entry of a batch changes it
   * @throws Divergence | Gap | an error of this node, such as a full disk; the failed entry and
   *   those after it are not applied then
   */
  apply(
    entries: readonly CommittedEntry[],
    configuration: Uint8Array,
  ): Awaitable<readonly (Result | null)[]>
  /**
   * Reads without changing anything. Sees every `apply` that has resolved.
   * @throws MachineDamaged, which stops the node, as SQLite's errors for a corrupt file do. Any other
   *   error of a user's code fails this request only
   */
  query(query: Query): Awaitable<Answer>
  /**
   * Like `query`. A response with many rows is read in many turns of the event loop: it shows the
   * state as of one entry, while later entries are applied. Default: `query`.
   */
  queryInTurns?(query: Query): Awaitable<Answer>
  /** The applied position: what `query` sees now. */
  applied(): Applied
  /**
   * Returns a hash over a part of the data that `seed` selects: equal on all replicas that have
   * applied the same entries. Called between two batches. Without this method, the nodes compare
   * entries and results only.
   */
  hashContent?(seed: number): Awaitable<Uint8Array>
  /**
   * Position up to which the state survives power loss. The node may delete log entries up to here.
   * Never above `applied`; index 0 if unknown or in memory.
   */
  durablePosition(): LogPosition
  /**
   * True if the next checkpoint has much to do: the node then calls `checkpoint` ahead of its
   * schedule.
   */
  checkpointDue?(): boolean
  /**
   * Makes the state applied so far durable, without blocking the event loop. The node calls it
   * regularly.
   * @returns the new durable position; the old one if a reader prevented the checkpoint
   */
  checkpoint(): Promise<LogPosition>
  /**
   * Takes a view of data, remembered results of requests and applied position. `apply` may go on
   * meanwhile.
   */
  snapshot(): Awaitable<SnapshotView>
  /**
   * Verifies a file that another node wrote with `SnapshotView.writeTo`, without touching the live
   * state. Replaces the identity in the file by this node's, and fsyncs the file.
   * @returns the position of the state in the file
   * @throws MachineDamaged | Error if the file belongs to another cluster or another kind of state
   *   machine
   */
  inspect(file: string): Awaitable<Applied>
  /**
   * Like `inspect`, for a backup of another cluster: gives the file this node's identity and the
   * position at which the new cluster starts. `restore` takes the file afterwards. Backups cannot
   * be restored into a state machine without this method.
   * @param begin chooses the position from what the backup contains; throws to refuse the backup
   * @throws also if the file is damaged or of another kind of state machine
   */
  adopt?(file: string, begin: (backup: BackupInfo) => ClusterStart): Awaitable<Applied>
  /**
   * Replaces the whole state by a file that `inspect` or `adopt` has accepted; the file may be
   * moved. The node does not call `apply` meanwhile. After a crash, `open` finds the new state or
   * an old one, and `restore` can be repeated as long as the file exists.
   */
  restore(file: string): Awaitable<Applied>
  close(): Awaitable<void>
}

/**
 * Checks that a snapshot may replace the applied state: it must not take the state machine back,
 * nor to another history. The last of several guards.
 * @throws Divergence
 */
export function rejectRollback(applied: LogPosition, snapshot: LogPosition): void {
  const same = snapshot.index === applied.index && snapshot.term === applied.term
  if (same || (snapshot.index > applied.index && snapshot.term >= applied.term)) return
  throw new Divergence(
    `the snapshot at ${formatPosition(snapshot)} would take the state machine back from ${formatPosition(applied)}`,
  )
}

/**
 * Checks a batch against the applied position and returns how many entries at its head were applied
 * before and have to be skipped. Changes nothing. The Raft core and the log store check the same:
 * this is the last guard.
 * @throws Divergence if an entry at or below `applied` belongs to another history
 * @throws Gap if an index is missing or a term decreases
 * @example
 * const stillToApply = (applied: Applied, entries: readonly CommittedEntry[]) =>
 *   entries.slice(countApplied(applied, entries))
 */
export function countApplied(applied: LogPosition, entries: readonly CommittedEntry[]): number {
  let skipped = 0
  let previous: LogPosition | null = null
  for (const { position } of entries) {
    if (previous === null && position.index > applied.index) previous = applied
    if (previous !== null) requireNext(previous, position)
    if (position.index <= applied.index) {
      requireSameHistory(applied, position)
      skipped += 1
    }
    previous = position
  }
  return skipped
}

function requireNext(previous: LogPosition, next: LogPosition): void {
  if (next.index !== previous.index + 1 || next.term < previous.term) {
    throw new Gap(
      `the entry at ${formatPosition(next)} does not follow the one at ${formatPosition(previous)}`,
    )
  }
}

function requireSameHistory(applied: LogPosition, position: LogPosition): void {
  const same = position.index < applied.index || position.term === applied.term
  if (!same || position.term > applied.term) {
    throw new Divergence(
      `the entry at ${formatPosition(position)} belongs to another history: ${formatPosition(applied)} is applied`,
    )
  }
}

function formatPosition(position: LogPosition): string {
  return `index ${position.index}, term ${position.term}`
}

/**
 * Checks that files belong to this node. The incarnation is drawn when a data directory is created,
 * so a copy on another host or a reused node name is found, too.
 * @param file that was read, for the error message
 * @throws Error that names the field
 */
export function requireSameIdentity(
  found: { readonly [Field in keyof Identity]: string },
  own: Identity,
  file?: string,
): void {
  for (const field of ['clusterId', 'nodeId', 'incarnation'] as const) {
    if (found[field] !== own[field]) {
      const prefix = file === undefined ? '' : `${file}: `
      throw new Error(`${prefix}belongs to ${field} ${found[field]}, not ${own[field]}`)
    }
  }
}

const entries = new WeakMap<object, LogIndex>()

/** Remembers at which log entry a state machine failed: an operator may have to skip this entry. */
export function noteFailedEntry(error: unknown, index: LogIndex | undefined): void {
  if (error instanceof Error && index !== undefined) entries.set(error, index)
}

/** Null: the error has nothing to do with an entry, or it is not known with which. */
export function failedEntryOf(error: unknown): LogIndex | null {
  return error instanceof Error ? (entries.get(error) ?? null) : null
}
