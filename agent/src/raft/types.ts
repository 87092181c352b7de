/** Basic types of the consensus core, used by all folders above it. */

import { ByteReader } from '../lib/pure/bytes.ts'
import { NODE_ID } from '../lib/pure/node-id.ts'

declare const brand: unique symbol
type Brand<Base, Name extends string> = Base & { readonly [brand]: Name }

/** Raft's logical clock (§5.1). Terms and indexes are integers below 2^53, which no cluster reaches. */
export type Term = Brand<number, 'Term'>
/** Position of an entry in the log. The first entry has index 1; 0 means "before the log". */
export type LogIndex = Brand<number, 'LogIndex'>
/** Name of a node, unique in its cluster: 1–64 characters of `A-Z a-z 0-9 . _ -`. */
export type NodeId = Brand<string, 'NodeId'>

/** Identifies an entry. An index alone does not: after an election another entry may stand there. */
export interface LogPosition {
  readonly index: LogIndex
  readonly term: Term
}

/** @throws RangeError unless `value` is an integer in [0, 2^53) */
export function asTerm(value: number): Term {
  if (!Number.isSafeInteger(value) || value < 0) throw new RangeError(`not a term: ${value}`)
  return value as Term
}

/** @throws RangeError unless `value` is an integer in [0, 2^53) */
export function asLogIndex(value: number): LogIndex {
  if (!Number.isSafeInteger(value) || value < 0) throw new RangeError(`not a log index: ${value}`)
  return value as LogIndex
}

/** @throws RangeError unless `value` matches `NODE_ID` */
export function asNodeId(value: string): NodeId {
  if (!NODE_ID.test(value)) {
    throw new RangeError(`not a node id: "${value}" (1 to 64 characters of A-Z a-z 0-9 . _ -)`)
  }
  return value as NodeId
}

/** The position before the first entry of every log. */
export const ZERO_POSITION: LogPosition = { index: asLogIndex(0), term: asTerm(0) }

/** An entry of the replicated log (§5.3). */
export interface Entry extends LogPosition {
  /**
   * - `command`: input of the state machine.
   * - `no-op`: appended by every new leader, so that it can commit entries of earlier terms (§8).
   * - `configuration`: the complete new configuration, active once applied (§6).
   * - `check`: the nodes compare the hashes of their state machines at this index.
   */
  readonly kind: 'command' | 'no-op' | 'configuration' | 'check'
  /** A command's bytes mean nothing to the core. Empty for `no-op`, and for most `check`s. Never modified. */
  readonly payload: Uint8Array
}

/** State that must survive a crash, besides the entries (Figure 2). Written as one record. */
export interface HardState {
  /** never decreases */
  readonly term: Term
  /** the candidate that this node voted for in `term`; once set, it stays for the whole term */
  readonly vote: NodeId | null
  /** Lets a restarted node apply entries before it hears a leader. Never synced by itself, so it may be old. */
  readonly commit: LogIndex
}

/** The owner of a data directory. Stored in the log and in the state machine, and checked at every start. */
export interface Identity {
  readonly clusterId: string
  readonly nodeId: NodeId
  /**
   * Random, drawn when the data directory is created. A node whose disk was wiped has forgotten its
   * votes: by the new incarnation its peers recognise it and exclude it (B17).
   */
  readonly incarnation: string
}

/** Describes a snapshot file (§7). */
export interface SnapshotHeader {
  /** the last entry that the snapshot includes */
  readonly position: LogPosition
  /** the active configuration at `position`, encoded by `encodeConfiguration` */
  readonly configuration: Uint8Array
  /** unique among the snapshots of a node */
  readonly id: string
  /** size of the file */
  readonly bytes: number
  /** SHA-256 of the file, in hexadecimal */
  readonly sha256: string
}

/** The first entry of a term. The list of all term starts gives the term of every entry. */
export interface TermStart {
  readonly first: LogIndex
  readonly term: Term
}

/** Chosen by the node to match a response to its request. Unique until the process ends. */
export type RequestId = number

/** The first byte of an encoded configuration without a feature level: what release 1.0.0 writes and reads. */
export const CONFIGURATION_VERSION = 1
/** The feature level follows the version. */
export const CONFIGURATION_VERSION_WITH_FEATURES = 2

/** For a state machine, to which the rest of an encoded configuration is opaque. */
export function featureLevelIn(configuration: Uint8Array): number {
  const hasLevel = configuration[0] === CONFIGURATION_VERSION_WITH_FEATURES
  return hasLevel ? new ByteReader(configuration, 1).u32() : 0
}
