/**
 * The history lists each changed thing as an object, with its state `before` and `after`. This file
 * defines how `undo` and `rollback` treat the objects that are not rules, such as tokens, members
 * and certificates. A feature can implement the undo of its own kind of object with an
 * `UndoHandler`. For all remaining kinds, `whyNotUndone` tells the user what to do instead.
 */

import type { Operation } from '../../../store/api/kv/transaction.ts'
import type { ChangedObject, Origin } from '../../../types/changes.ts'

/** The client of a request to the history. */
export interface HistoryClient {
  /** The client as the author of a change, with its message. */
  readonly origin: Origin
  /**
   * Whether the client may read or write this key of the store. That includes the keys in which
   * config sync stores nginx's files.
   */
  may(access: 'read' | 'write', key: string): boolean
}

export interface UndoPlan {
  /**
   * The operations for the transaction that records the undo. Their conditions fail if the objects
   * change meanwhile.
   */
  readonly operations: readonly Operation[]
  /** The objects that the operations change. */
  readonly objects: readonly ChangedObject[]
  /** One sentence for each object that stays unchanged, with the reason. */
  readonly left: readonly string[]
}

/** A feature's undo for one kind of object. */
export interface UndoHandler {
  readonly kind: string
  /**
   * Plans to bring each object from `after` back to `before`. The method must write nothing,
   * because it also runs for a preview. In a rollback, `before` may equal `after`.
   * @param backToMs in a rollback, the Unix time of the change to which it returns, if that is known
   * @returns the plan, or a string that says why the undo is not possible now
   */
  planUndo(
    objects: readonly ChangedObject[],
    client: HistoryClient,
    backToMs?: number,
  ): Promise<UndoPlan | string>
  /**
   * Completes the objects for `raft-nginx diff` with details that the history does not store. It
   * adds only details that the client may see.
   */
  reveal(objects: readonly ChangedObject[], client: HistoryClient): Promise<ChangedObject[]>
}

/**
 * Explains why undo and rollback skip an object whose kind cannot be undone, and what an operator
 * can do instead.
 */
export function whyNotUndone({ kind, id, before, after }: ChangedObject): string {
  const advice = ADVICE[kind]?.(id) ?? NO_ADVICE
  const { name: displayName } = after ?? before ?? {}
  const name = `${kind} ${displayName || id}`
  if (before === null) return `${name} stays: ${advice.added}`
  return after === null
    ? `${name} stays removed: ${advice.removed}`
    : `${name} stays as it is: ${advice.changed}`
}

/** What to tell the user, depending on whether the change added, changed or removed the object. */
type Advice = Readonly<Record<'added' | 'changed' | 'removed', string>>

const sameAdvice = (text: string): Advice => ({ added: text, changed: text, removed: text })
const NO_ADVICE = sameAdvice('this agent cannot undo it')

/** The advice for each kind of object, given the object's id. */
const ADVICE: Readonly<Record<string, (id: string) => Advice>> = {
  token: id => ({
    added: `programs may already use this token. To revoke it, run "raft-nginx acl remove ${id}"`,
    changed: `undo never changes permissions. Use "raft-nginx acl set ${id}"`,
    removed: 'its secret is gone. Create a new token with "raft-nginx acl add"',
  }),
  acl: () => sameAdvice('"raft-nginx acl enable" and "acl disable" switch tokens on and off'),
  'join-token': () => ({
    ...sameAdvice('"raft-nginx join-token" manages join tokens'),
    removed: 'its secret is gone. Create a new join token with "raft-nginx join-token"',
  }),
  member: id => ({
    added: `undo never removes a member. To remove it, run "raft-nginx members remove ${id}"`,
    changed: 'undo never changes the voters. See "raft-nginx members"',
    removed: 'its host has to join again, with "raft-nginx join"',
  }),
  edge: id => ({
    ...sameAdvice(`it may serve visitors. "raft-nginx remove ${id}" removes it`),
    removed: 'its host has to join again, with "raft-nginx join"',
  }),
  certificate: id => ({
    added: `gateways may already serve this certificate. To remove it, run "raft-nginx cert remove ${id}"`,
    changed: 'the history has no private keys. Use "raft-nginx cert import" or "cert add"',
    removed: 'its private key is gone. Use "raft-nginx cert import" or "cert add"',
  }),
  'certificate-list': () => sameAdvice('see --from-key of "raft-nginx cert add" and "cert remove"'),
  revocation: () => sameAdvice('a revocation cannot be undone'),
  'key-versions': () => sameAdvice('"raft-nginx kv versions" turns versions on and off'),
  'rollout-default': () => sameAdvice('"raft-nginx rollout default" sets it'),
  machine: id => ({
    added: `undo never deletes its state. To remove it, run "raft-nginx machine remove ${id}"`,
    changed:
      'the history has no code and no rows. Run "raft-nginx machine deploy" with the earlier file, or get rows back with "machine export --at"',
    removed: 'only a backup has its state. "raft-nginx machine deploy" starts it with a new one',
  }),
  'strict-mode': () => sameAdvice('"raft-nginx strict set" switches it'),
  webhook: () => sameAdvice('the history does not have its URL. Use "raft-nginx webhook"'),
  keys: id => sameAdvice(`"raft-nginx kv rollback ${id} --to …" rolls keys back`),
}
