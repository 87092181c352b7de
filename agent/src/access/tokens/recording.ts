/**
 * Commits changes of access tokens together with their entry in the cluster's history (`raft-nginx
 * log`), for `requests.ts`. The entry shows what a token allows, but neither its secret nor the
 * secret's hash.
 *
 * The history lists the objects that a change has touched, each with its state `before` and
 * `after`. An object is a token here, or the switch that turns tokens on and off. A token's `rules`
 * give access to keys by prefix, and `allow` lists the sites, pools and the like that it may
 * change.
 */

import { recordChange } from '../../platform/history/record.ts'
import { commit, type RecordNode } from '../../platform/records.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import { verbOf } from '../../types/change-words.ts'
import type { ChangedObject, Origin } from '../../types/changes.ts'
import type { StoredToken } from './token.ts'

/** The node through which a request writes, and who has sent the request. */
export interface Writer {
  readonly node: Pick<RecordNode, 'query' | 'propose'>
  readonly origin: Origin
}

/**
 * An operation on a stored token or the switch, and the description of its change for the history.
 */
export interface RecordedWrite {
  readonly operation: Operation
  readonly object: ChangedObject
}

type TokenWithoutSecret = Omit<StoredToken, 'version' | 'hash'>

/**
 * Commits the writes in one transaction. The writes that change something are recorded in the
 * history.
 * @returns false if the condition of an operation did not hold
 */
export async function commitWrites(
  { node, origin }: Writer,
  ...writes: RecordedWrite[]
): Promise<boolean> {
  const operations = writes.map(({ operation }) => operation)
  const objects = writes
    .map(({ object }) => object)
    .filter(({ before, after }) => JSON.stringify(before) !== JSON.stringify(after))
  if (objects.length === 0) return commit(node, operations)
  const summary = objects.map(summaryOf).join(', ')
  return (await recordChange(node, { origin, objects, summary }, operations)) !== null
}

/** Describes the change of a token for the history. Null means that the token does not exist. */
export function tokenHistoryObject(
  id: string,
  before: TokenWithoutSecret | null,
  after: TokenWithoutSecret | null,
): ChangedObject {
  return {
    kind: 'token',
    id,
    before: before && publicFactsOf(before),
    after: after && publicFactsOf(after),
  }
}

/** Describes for the history that tokens are switched on or off. */
export function switchHistoryObject(before: boolean, after: boolean): ChangedObject {
  return { kind: 'acl', id: 'switch', before: { enabled: before }, after: { enabled: after } }
}

function publicFactsOf({
  name,
  role,
  rules,
  allow,
  expiresAt,
}: TokenWithoutSecret): ChangedObject['after'] {
  const expires = expiresAt === null ? null : new Date(expiresAt).toISOString()
  return { name, role, rules, ...(allow?.length && { allow }), ...(expires && { expires }) }
}

function summaryOf(object: ChangedObject): string {
  const { kind, id, before, after } = object
  const { enabled, name } = after ?? before ?? {}
  if (kind === 'acl') return `switched tokens ${enabled ? 'on' : 'off'}`
  // `verbOf` says whether the token was added, changed or removed.
  return `${verbOf(object)} token ${name || id}`
}
