/**
 * What the ledger says about the keys of hosts. Names and values are stored data.
 *
 *     member/gw2         the keys of a member; if it is no member any more, they count as revoked
 *     revoked/keys       the keys of removed members, and the CAs whose key such a member had
 *     revoked/voters     the removed members that had the key of a CA, for `status`
 *     revoked/returns    the removed members that may join once more
 *
 * A removed voter has the CA's key, so no list of revoked certificates could stop it. Its CA is *exposed* instead, and a
 * certificate of such a CA counts only for a key that is recorded here. `trust.ts` applies that to connections.
 */
import type { LedgerEdit } from '../../raft/ledger.ts'
import type { NodeId } from '../../raft/types.ts'
import type { HostRole } from './credentials.ts'

/** `Ledger`, or the lines of a configuration. */
export interface Lines {
  get(name: string): string | null | undefined
}

/** What a certificate says. `key` and `issuer` are fingerprints. */
export interface Proof {
  readonly node: NodeId
  readonly role: HostRole | null
  readonly key: string
  /** null: an intermediate CA */
  readonly issuer: string | null
}

/** An agent that has sent a certificate, as this node sees it now. */
export type Host =
  | { readonly role: HostRole; readonly proof: Proof }
  | { readonly role: 'stranger'; readonly proof: Proof; readonly why: string }

export const MEMBER_PREFIX = 'member/'
const REVOKED = 'revoked/keys'
const VOTERS = 'revoked/voters'
const RETURNS = 'revoked/returns'
/** Exists while the CA is being replaced. */
export const CA_ROTATION = 'rotation/ca'

const FORMER_KEYS_MAX = 4
const REVOKED_KEYS_MAX = 1_000
const EXPOSED_MAX = 64
const VOTERS_MAX = 32
const RETURNS_MAX = 64

interface MemberKeys {
  readonly keys: readonly string[]
  /** replaced by `keys`; their certificates may still be valid */
  readonly former: readonly string[]
}

/** Lets a member that has left for a repair join once more with its old key. */
export interface Return {
  readonly node: NodeId
  readonly role: HostRole
  readonly keys: readonly string[]
  /** Unix ms. A stored record with null gives no right. */
  readonly until: number | null
}

export interface FormerVoter {
  readonly node: NodeId
  readonly keys: readonly string[]
  /** the CAs whose key it may have kept */
  readonly authorities: readonly string[]
}

/** Each list has its oldest item first. */
export interface Revocations {
  readonly keys: readonly string[]
  readonly exposed: readonly string[]
}

const NONE: Revocations = { keys: [], exposed: [] }

function lineOf(lines: Lines, node: NodeId): MemberKeys {
  const line = lines.get(MEMBER_PREFIX + node)
  return line ? (JSON.parse(line) as MemberKeys) : { keys: [], former: [] }
}

/** Fingerprints; none until the leader has recorded one. */
export function keysOf(lines: Lines, node: NodeId): readonly string[] {
  return lineOf(lines, node).keys
}

/** With those that it had before. */
export function everyKeyOf(lines: Lines, node: NodeId): readonly string[] {
  const { keys, former } = lineOf(lines, node)
  return [...former, ...keys]
}

/** Makes exactly these fingerprints the keys of a member. */
export function keyEdits(lines: Lines, node: NodeId, keys: readonly string[]): LedgerEdit[] {
  const name = MEMBER_PREFIX + node
  const former = everyKeyOf(lines, node).filter(key => !keys.includes(key))
  const value = JSON.stringify({ keys, former: former.slice(-FORMER_KEYS_MAX) })
  return [{ name, value, ifValue: lines.get(name) ?? null }]
}

export function revocationsIn(lines: Lines): Revocations {
  const line = lines.get(REVOKED)
  return line ? (JSON.parse(line) as Revocations) : NONE
}

/** Also without a change, the edit refuses an entry that was decided on older revocations. */
export function revocationEdit(lines: Lines, next: Revocations): LedgerEdit {
  const keys = [...new Set(next.keys)].slice(-REVOKED_KEYS_MAX)
  const exposed = [...new Set(next.exposed)].slice(-EXPOSED_MAX)
  const value = keys.length + exposed.length === 0 ? null : JSON.stringify({ keys, exposed })
  return { name: REVOKED, value, ifValue: lines.get(REVOKED) ?? null }
}

export function formerVotersIn(lines: Lines): readonly FormerVoter[] {
  return JSON.parse(lines.get(VOTERS) ?? '[]') as FormerVoter[]
}

export function formerVotersEdit(lines: Lines, next: readonly FormerVoter[]): LedgerEdit {
  const distinct = [...new Set(next.map(voter => JSON.stringify(voter)))].slice(-VOTERS_MAX)
  const value = next.length === 0 ? null : `[${distinct.join()}]`
  return { name: VOTERS, value, ifValue: lines.get(VOTERS) ?? null }
}

export function returnsIn(lines: Lines): readonly Return[] {
  return JSON.parse(lines.get(RETURNS) ?? '[]') as Return[]
}

export function returnsEdit(lines: Lines, next: readonly Return[]): LedgerEdit {
  const value = next.length === 0 ? null : JSON.stringify(next.slice(-RETURNS_MAX))
  return { name: RETURNS, value, ifValue: lines.get(RETURNS) ?? null }
}

/** Whether revoked keys may have been dropped from the list. No unknown key is trusted from then on. */
export function isIncomplete({ keys }: Revocations): boolean {
  return keys.length >= REVOKED_KEYS_MAX
}

export function isCaBeingReplaced(lines: Lines): boolean {
  return Boolean(lines.get(CA_ROTATION))
}

/** Whether a removed voter has the key of this CA. @param ca its fingerprint; null: an intermediate CA, which any may have signed */
export function isExposed(lines: Lines, ca: string | null): boolean {
  const { exposed } = revocationsIn(lines)
  return ca === null ? exposed.length > 0 : exposed.includes(ca)
}
