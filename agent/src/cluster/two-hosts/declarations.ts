/**
 * Records and signs takeovers. In a takeover, one voter removes the lost voters and continues
 * alone. This voter, the survivor, describes the takeover in a declaration, which it stores in the
 * ledger (the cluster's records about hosts).
 *
 * The declaration is signed with the voter's key, which the removed hosts have in their own
 * ledgers. So they can verify a declaration that arrives over an untrusted path, for example from a
 * read replica, or by plain HTTP.
 */
import { createPublicKey, hash, sign, verify } from 'node:crypto'
import { fingerprintOf, keyText } from '../../lib/os/key-pairs.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import type { Config } from '../../platform/settings/config.ts'
import type { Member } from '../../raft/configuration.ts'
import type { LedgerEdit } from '../../raft/ledger.ts'
import { readCredentials } from '../../store/peers/credentials.ts'
import type { Lines } from '../../store/peers/member-keys.ts'
import { type Declaration, type Standing, TAKEOVERS_MAX, type TakeoverPlan } from './api-types.ts'

/**
 * The name of the ledger record that lists the takeovers. Clusters have stored this record, so its
 * name and format must not change.
 */
const RECORD_NAME = 'takeover'

/** A voter that a takeover has removed. */
export interface LostVoter extends Pick<Member, 'id' | 'address' | 'raftBind'> {
  /** The digest that identifies its data directory: see `incarnationDigest`. */
  readonly data: string
}

export interface TakeoverRecord {
  readonly declaration: Declaration
  readonly voters: readonly LostVoter[]
  /**
   * The result of the takeover. It is stored so that a repeated `raft-nginx takeover` can print it,
   * in case the first command was interrupted.
   */
  readonly outcome?: Pick<TakeoverPlan, 'isComplete' | 'supersededBy' | 'dropped'>
}

type UnsignedDeclaration = Omit<Declaration, 'key' | 'proof'>

/**
 * Returns a digest that identifies a data directory. The directory's real id is its incarnation.
 * Only members may know that id, so public messages use this digest instead.
 */
export function incarnationDigest(incarnation: string): string {
  return hash('sha256', `data ${incarnation}`, 'base64url').slice(0, 22)
}

/**
 * Returns the takeovers that the ledger has recorded, oldest first.
 */
export function recordedTakeovers(ledger: Lines): readonly TakeoverRecord[] {
  return JSON.parse(ledger.get(RECORD_NAME) ?? '[]') as TakeoverRecord[]
}

/** Returns the ledger edit that appends a takeover, and keeps only the latest ones. */
export function appendTakeoverEdit(ledger: Lines, record: TakeoverRecord): LedgerEdit {
  return {
    name: RECORD_NAME,
    value: JSON.stringify([...recordedTakeovers(ledger), record].slice(-TAKEOVERS_MAX)),
  }
}

/**
 * Returns true if a host has applied log entries that the author of the declaration lacked. Those
 * entries were committed, so clients may have got an acknowledgement for them.
 */
export function isAheadOf({ index, term }: Declaration, applied: Standing['applied']): boolean {
  return applied.index > index || applied.term > term
}

/** Signs the facts with this node's key. Without certificates, the key and the proof are empty. */
export function signDeclaration(
  { peers, clusterName, nodeId }: Config,
  facts: UnsignedDeclaration,
): Declaration {
  const credentials = peers && readCredentials(peers, { clusterId: clusterName, nodeId })
  if (credentials?.kind !== 'certificates') return { ...facts, key: '', proof: '' }
  const proof = sign(
    hashAlgorithmFor(credentials.key),
    signedPart(facts),
    credentials.key,
  ).toString('base64url')
  return { ...facts, key: keyText(createPublicKey(credentials.key)), proof }
}

/**
 * Returns true if the declaration has a valid signature by one of the accepted keys.
 * @param keys the fingerprints of the accepted keys
 */
export function isSignedBy(declaration: Declaration, keys: readonly string[]): boolean {
  const { key, proof } = declaration
  const isValid = parsedOrNull(
    () =>
      keys.includes(fingerprintOf(createPublicKey(key))) &&
      verify(hashAlgorithmFor(key), signedPart(declaration), key, Buffer.from(proof, 'base64url')),
  )
  return isValid === true
}

function signedPart({ by, at, index, term, lost }: UnsignedDeclaration): Buffer {
  return Buffer.from(JSON.stringify(['takeover', by, at, index, term, lost]))
}

/**
 * Returns the hash algorithm for a signature with this key, or null for an Ed25519 key, which has a
 * built-in hash. A node can have such a key if the operator uses their own CA.
 */
function hashAlgorithmFor(key: Parameters<typeof createPublicKey>[0]): string | null {
  return createPublicKey(key).asymmetricKeyType?.startsWith('ed') ? null : 'sha256'
}
