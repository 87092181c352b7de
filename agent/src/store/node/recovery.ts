/**
 * Starts a node from what is on its disks:
 *
 * 1. `recoverStorage` opens the log, the snapshots and the state machine.
 * 2. `decideRecovery` compares them. They can disagree after a crash, with a replaced disk or with a
 *    restored backup. What a crash explains is repaired; anything else stops the start.
 * 3. `recoverNode` creates the Raft core, which then applies the entries after the last one in the
 *    state machine.
 *
 * What must never happen: n1 and n2 hold the committed entries up to 100, n3 only those up to 90.
 * The log directory of n1 is replaced by an old copy that ends at 90. If n1 started with it, n1 and
 * n3 could elect a leader, and the entries 91 to 100 would be lost. The state machine of n1 still
 * has entry 100, so the start is refused.
 */

import { unreachable } from '../../lib/pure/assert.ts'
import type { Logger } from '../../lib/pure/logger.ts'
import { decodeConfiguration } from '../../raft/codec.ts'
import { type Configuration, initialConfiguration } from '../../raft/configuration.ts'
import { Raft } from '../../raft/raft.ts'
import { DEFAULT_LIMITS } from '../../raft/state.ts'
import {
  asLogIndex,
  type LogIndex,
  type LogPosition,
  type SnapshotHeader,
  ZERO_POSITION,
} from '../../raft/types.ts'
import { type Applied, MachineDamaged, toMachineDamaged } from '../../sdk/engine/state-machine.ts'
import type { MemberAddress } from '../api/node-api.ts'
import { type LogState, termAt, UnusableData } from '../log/log-store.ts'
import type { StoredSnapshot } from '../log/snapshot-store.ts'
import type { NodeOptions } from './node-options.ts'
import type { OldCopyRecord } from './old-copy-store.ts'
import { restoreReceived, restoreStored } from './snapshot-installer.ts'

/** What a starting node finds on its disks. */
export interface StoredState {
  readonly log: LogState
  /** Last entry in the state machine. */
  readonly applied: LogPosition
  /** Newest complete snapshot; null: none. */
  readonly stored: SnapshotHeader | null
  /** Whether the snapshot file exists that the log's install marker names. */
  readonly hasMarkedFile: boolean
}

/** What the node does next, depending on its `StoredState`. */
export type Recovery =
  /**
   * An installation was interrupted. `restore`: load the snapshot into the state machine. `reset`:
   * that is done; let the log begin at the snapshot. Then decide again.
   */
  | {
      readonly kind: 'finish-install'
      readonly header: SnapshotHeader
      readonly next: 'restore' | 'reset'
    }
  /** The state machine ends before the log begins: restore this snapshot, then decide again. */
  | { readonly kind: 'restore'; readonly header: SnapshotHeader }
  /** The same without a usable snapshot: keep log and vote, answer no reads, get a snapshot from the leader. */
  | { readonly kind: 'fetch' }
  /** Start, and apply the entries after those in the state machine. */
  | { readonly kind: 'start'; readonly commit: LogIndex }
  /** The disks were lost, mixed up or rolled back. Nothing is changed; an operator has to decide. */
  | { readonly kind: 'refuse'; readonly why: string }

/** Compares log, state machine and snapshots. The first case that matches decides. Any contradiction is refused. */
export function decideRecovery(found: StoredState): Recovery {
  const { log, applied } = found
  const { base, last, hardState, marker } = log
  if (marker !== null) return decideInterruptedInstall(marker, found)
  const refuse = (why: string): Recovery => ({ kind: 'refuse', why })
  if (hardState.term < last.term || hardState.term < applied.term) {
    return refuse(
      `term ${hardState.term} was saved, but the log ends in term ${last.term} and the state machine in term ${applied.term}`,
    )
  }
  if (hardState.commit > last.index) {
    return refuse(
      `entries up to ${hardState.commit} were committed, but the log ends at ${last.index}`,
    )
  }
  if (applied.index > last.index) {
    return refuse(
      `the state machine holds entry ${applied.index}, but the log ends at ${last.index}`,
    )
  }
  if (applied.index < base.index) return decideMachineBehindLog(found)
  const term = termAt(log, applied.index)
  if (term !== applied.term) {
    return refuse(
      `entry ${applied.index} has term ${applied.term} in the state machine and term ${term} in the log`,
    )
  }
  return { kind: 'start', commit: asLogIndex(Math.max(hardState.commit, applied.index)) }
}

/** The error for `refuse`, with advice for the operator. */
export function cannotStart(why: string): UnusableData {
  return new UnusableData(
    'lost',
    `${why}. No file was changed. Restore this node's data directory from its own disk, ` +
      'or delete it and let the node join again as a new member.',
  )
}

function decideInterruptedInstall(
  header: SnapshotHeader,
  { applied, hasMarkedFile }: StoredState,
): Recovery {
  const { position } = header
  if (applied.index === position.index && applied.term === position.term) {
    return { kind: 'finish-install', header, next: 'reset' }
  }
  if (hasMarkedFile) return { kind: 'finish-install', header, next: 'restore' }
  const why = `the installation of the snapshot at entry ${position.index} was interrupted, and its file is missing`
  return { kind: 'refuse', why }
}

/**
 * A stored snapshot contains only committed entries. It is usable if the log holds its last entry
 * or begins right after it.
 */
function decideMachineBehindLog({ log, stored }: StoredState): Recovery {
  if (stored === null) return { kind: 'fetch' }
  const { index, term } = stored.position
  return termAt(log, index) === term ? { kind: 'restore', header: stored } : { kind: 'fetch' }
}

/** Log and state machine once they fit together, or once only a snapshot from the leader can help. */
export interface RecoveredStorage {
  readonly log: LogState
  readonly applied: Applied
}

/**
 * Opens log, snapshots and state machine, and carries out `decideRecovery` until it says `start` or
 * `fetch`.
 * @throws UnusableData when the files must not be used
 */
export async function recoverStorage(
  options: NodeOptions<never, unknown>,
): Promise<RecoveredStorage> {
  const { identity, log, machine, logger, snapshots } = options
  const { store } = snapshots
  const { marker } = await log.open(identity)
  await store.open(marker)
  let stored = store.newest()
  let applied = await openMachine(options, stored?.header ?? null)
  for (;;) {
    const state = log.state()
    const marked = state.marker === null ? null : await store.markedFile(state.marker)
    const recovery = decideRecovery({
      log: state,
      applied,
      stored: stored?.header ?? null,
      hasMarkedFile: marked !== null,
    })
    switch (recovery.kind) {
      case 'start':
        await store.dropStaged()
        return { log: state, applied }
      case 'refuse':
        throw cannotStart(recovery.why)
      case 'fetch':
        if (options.neverMetPeers) {
          throw nobodyHas(`the state machine ends at entry ${applied.index}`, state)
        }
        logger.warn(
          { applied: applied.index, base: state.base.index },
          'the state machine needs entries that are no longer in the log; waiting for a snapshot from the leader',
        )
        return { log: state, applied }
      case 'finish-install':
        await finishInstall(options, recovery, marked)
        break
      case 'restore':
        // Tried once: if it fails, the next decision is `fetch`.
        if (stored !== null) await restoreFromStored(options, stored)
        stored = null
        break
      default:
        unreachable(recovery)
    }
    applied = machine.applied()
  }
}

/**
 * Opens the state machine. `MachineDamaged` makes the caller move the damaged files away and fetch
 * the data from other members. If there are none, another error is thrown, so that the files stay
 * where they are.
 */
async function openMachine(
  { identity, log, machine, neverMetPeers, onFatal }: NodeOptions<never, unknown>,
  stored: SnapshotHeader | null,
): Promise<Applied> {
  try {
    return await machine.open(identity, neverMetPeers ? undefined : error => onFatal(error, null))
  } catch (cause) {
    const error = toMachineDamaged(cause)
    if (!(neverMetPeers && error instanceof MachineDamaged)) throw error
    const state = log.state()
    const next = decideRecovery({ log: state, applied: ZERO_POSITION, stored, hasMarkedFile: true })
    throw next.kind === 'fetch' ? nobodyHas(error.message, state) : error
  }
}

/** The missing entries exist on no other node, so the node must not wait for a leader to send them. */
function nobodyHas(problem: string, { base }: LogState): UnusableData {
  return new UnusableData(
    'lost',
    `${problem}; the log begins after entry ${base.index}, and this node has no other member to fetch the missing ` +
      'entries from. No file was changed. Put back the original files of the state machine (a repair moves them to ' +
      'damaged/), or restore a backup into a new cluster.',
  )
}

async function finishInstall(
  { log, machine, logger, snapshots, reach = () => {} }: NodeOptions<never, unknown>,
  { header, next }: Extract<Recovery, { kind: 'finish-install' }>,
  file: string | null,
): Promise<void> {
  const { store } = snapshots
  logger.info({ position: header.position, next }, 'finishing an interrupted snapshot installation')
  if (next === 'restore' && file !== null) {
    await restoreReceived({ machine, store }, header, file)
    reach('install:restored')
    return
  }
  await log.finishInstall(header)
  reach('install:reset')
}

async function restoreFromStored(
  { machine, logger, snapshots }: NodeOptions<never, unknown>,
  stored: StoredSnapshot,
): Promise<void> {
  const { position } = stored.header
  try {
    await restoreStored({ machine, store: snapshots.store }, stored)
    logger.info({ position }, 'state machine restored from a stored snapshot')
  } catch (error) {
    logger.warn(
      { err: error, position },
      'cannot restore the stored snapshot, so this node needs a new snapshot from the leader',
    )
  }
}

/**
 * The active membership after the last applied entry, as the state machine stored it. Before the
 * first entry, and in data of a version that did not store it, these are the initial members.
 * @param initialMembers null: this node waits until it is added to a cluster
 * @throws DecodeError
 */
export function configurationAt(
  applied: Applied,
  initialMembers: readonly MemberAddress[] | null,
  logger: Logger,
): Configuration {
  const stored = decodeConfiguration(applied.configuration)
  if (initialMembers === null) return stored
  const initial = initialConfiguration(initialMembers)
  if (stored.members.length === 0) return initial
  if (names(stored) !== names(initial)) {
    logger.info(
      { members: names(stored), nodes: names(initial) },
      'the membership comes from the log; `nodes` in the configuration file is used only to start a new cluster',
    )
  }
  return stored
}

function names({ members }: Configuration): string {
  return members.map(({ id }) => id).join(', ')
}

/** Timer ticks per heartbeat interval. Election timeouts are multiples of a tick. */
const TICKS_PER_HEARTBEAT = 5

/** A Raft core that continues from the recovered data. */
export interface RecoveredNode {
  readonly raft: Raft
  /** membership after the last applied entry */
  readonly configuration: Configuration
  /** null unless an earlier process has found that the node has gone back in time */
  readonly oldCopy: OldCopyRecord | null
}

/** Interval at which the core receives `tick`. */
export function tickIntervalMs({ heartbeatIntervalMs }: NodeOptions<never, unknown>): number {
  return heartbeatIntervalMs / TICKS_PER_HEARTBEAT
}

/**
 * Opens log and state machine, and creates the Raft core from them.
 * @throws UnusableData when the files must not be used
 */
export async function recoverNode(options: NodeOptions<never, unknown>): Promise<RecoveredNode> {
  const { identity, initialMembers, logger } = options
  const { log: found, applied } = await recoverStorage(options)
  const configuration = configurationAt(applied, initialMembers, logger)
  const oldCopy = (await options.oldCopyStore?.read()) ?? null
  const raft = new Raft(
    {
      ...DEFAULT_LIMITS,
      id: identity.nodeId,
      incarnation: identity.incarnation,
      isInitialMember: initialMembers !== null,
      seed: options.seed,
      electionTicks: Math.round(options.electionTimeoutMs / tickIntervalMs(options)),
      heartbeatTicks: TICKS_PER_HEARTBEAT,
    },
    { ...found, applied, configuration, isOldCopy: oldCopy !== null },
  )
  const { index, term } = applied
  logger.info(
    {
      term: found.hardState.term,
      base: found.base,
      last: found.last,
      applied: { index, term },
      replays: found.last.index - index,
      members: configuration.members.map(({ id, role }) => `${id}: ${role}`),
    },
    'recovered',
  )
  return { raft, configuration, oldCopy }
}
