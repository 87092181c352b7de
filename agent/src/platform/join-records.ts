/** What the ledger says about join tokens. `cluster/join/admission.ts` writes it. Names and values are stored data. */

import type { Labels } from '../types/rules/groups.ts'
import type { Ledger } from './ledger.ts'

/** Followed by the hash of a token's id. */
export const JOIN_TOKEN_PREFIX = 'join/token/'

/** A token holds the position of its role in this list. `any` is in the records of tokens without a role, which admit nobody. */
export const JOIN_ROLES = ['voter', 'replica', 'any', 'edge'] as const
export type JoinRole = (typeof JOIN_ROLES)[number]

export interface JoinRecord {
  readonly role: JoinRole
  /** null: any number. Edges are counted elsewhere where the engine allows it: see `cluster/join/admission.ts` */
  readonly usesLeft: number | null
  /** Unix ms */
  readonly expires: number
  readonly revoked: boolean
  /** the voter that made it */
  readonly madeBy: string
  /** the last hosts that joined with this token, each with the fingerprint of its key */
  readonly joined: readonly { readonly node: string; readonly key: string }[]
  /** of the edges that join with it */
  readonly labels?: Labels | undefined
}

/** By the hash of the token's id. Some may have expired. */
export function joinRecords(ledger: Pick<Ledger, 'list'>): [hash: string, record: JoinRecord][] {
  return [...ledger.list(JOIN_TOKEN_PREFIX)].map(([hash, text]) => [hash, JSON.parse(text)])
}
