/**
 * Records and signs takeovers. In a takeover, one voter removes the lost voters and continues
 * alone. This voter, the survivor, describes the takeover in a declaration, which it stores in the
 * ledger (the cluster's records about hosts).
 *
 * The declaration is signed with the voter's key, which the removed hosts have in their own
 * ledgers. So they can verify a declaration that arrives over an untrusted path, for example from a
 * replica, or by plain HTTP.
 */

import { createPublicKey, hash, sign, verify } from 'node:crypto'
import { sendAsNode } from '../../cli/local-agent.ts'
import { fingerprintOf, keyText } from '../../lib/os/key-pairs.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { type SendToAgent, sendToOperatorPort } from '../../platform/agent-client.ts'
import { askAgent, type MemberFailed } from '../../platform/gather/members.ts'
import type { Config } from '../../platform/settings/config.ts'
import type { Member } from '../../raft/configuration.ts'
import type { LedgerEdit } from '../../raft/ledger.ts'
import { readCredentials } from '../../store/peers/credentials.ts'
import type { Lines } from '../../store/peers/member-keys.ts'
import {
  type Declaration,
  STANDING_PATH,
  type Standing,
  standing,
  TAKEOVERS_MAX,
  type TakeoverPlan,
} from './api-types.ts'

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
  const { key } = credentials
  const proof = sign(hashAlgorithmFor(key), signedPart(facts), key).toString('base64url')
  return { ...facts, key: keyText(createPublicKey(key)), proof }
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

// Asks another host for its standing: whether it has a leader, and which takeovers it knows. This
// works even if the two hosts no longer accept each other as members. In a takeover, one voter
// removes the others and continues alone. The request is used before a takeover, to detect one
// afterwards, and by `rejoin`.

const REQUEST = { path: STANDING_PATH, timeoutMs: 1_500, parse: standing.parse }

export interface StandingReply {
  /** The standing, or null if the agent responds with an error. */
  readonly standing: Standing | null
  /**
   * Whether the response is as trustworthy as any message between agents: it came over the
   * encrypted Raft port, or the cluster uses no encryption at all.
   */
  readonly isFromPeer: boolean
}

/** Asks a host for its standing. The result is null if the host does not respond. */
export type AskStanding = (
  host: Pick<Member, 'id' | 'address' | 'raftBind'>,
) => Promise<StandingReply | null>

/**
 * Returns a function that asks a host. The function opens its own connections, because the agent's
 * connections refuse the key of a removed host. It tries the encrypted Raft port first. Then it
 * tries plain HTTP, because after `rotate ca` the two hosts no longer trust the same CA.
 */
export function createStandingAsker(config: Config): AskStanding {
  return async ({ id, address, raftBind }) => {
    const ask = (send: SendToAgent, isFromPeer: boolean): Promise<StandingReply | null> =>
      askAgent(send, { address, raftBind }, REQUEST).then(
        reply => (reply.node === id ? { standing: reply, isFromPeer } : null),
        ({ status }: MemberFailed) => (status === null ? null : { standing: null, isFromPeer }),
      )
    // This is null if the node has no key, or this user cannot read it.
    const sendEncrypted = sendAsNode(config)
    return (
      (sendEncrypted && (await ask(sendEncrypted, true))) ??
      ask(sendToOperatorPort, config.peers === null)
    )
  }
}
