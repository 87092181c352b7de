/**
 * Supports `undo` and `rollback` of rules: decides who may see and restore a rule in the history,
 * and plans the changes that restore it. sites/undo calls this.
 *
 * The history records each rule as an object with two sides, `before` and `after` the change.
 * Secrets are replaced by a digest (secrets.ts). An object of the kind `registered` is special: it
 * holds the state of one self-registered backend, and its id is `POOL ADDRESS`.
 *
 * Other objects, such as tokens, members and certificates, are not rules. A feature can implement
 * the undo of its own kind with an `UndoHandler`. For all remaining kinds, `whyNotUndone` tells the
 * user what to do instead.
 */

import { isDeepStrictEqual } from 'node:util'
import { forEachInTurns } from '../../../lib/os/turns.ts'
import type { RecordedObject } from '../../../platform/history/storage.ts'
import type { RecordReader } from '../../../platform/records.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import type { ChangedObject, Origin } from '../../../types/changes.ts'
import type { RuleChange, RuleFields } from '../../model/rules/api-types.ts'
import type { RuleKind } from '../../model/rules/kind.ts'
import type { RuleRights } from '../plan/rights.ts'
import {
  type RegisteredBackends,
  recordedState,
  type StoredView,
  storedRule,
  UNREADABLE,
} from './recording.ts'
import {
  type FieldsAndSecrets,
  FORMER_SECRETS,
  FORMER_SECRETS_DAYS,
  joinSecrets,
} from './secrets.ts'

type Side = 'before' | 'after'

interface Restoration {
  readonly changes: RuleChange[]
  /** The differences from the stored rules to the restored ones. */
  readonly objects: RecordedObject[]
}

/**
 * Returns true if a token may read or write both sides of a recorded rule. Writing requires that
 * the token owns the rule, that is, the rule is among those to which the token is limited. Returns
 * false for an object that is not a rule.
 */
export function mayAccess(
  kinds: readonly RuleKind[],
  rights: RuleRights,
  access: 'read' | 'write',
  object: RecordedObject,
): boolean {
  const kind = kinds.find(({ name }) => name === object.kind)
  if (kind === undefined) return false
  const id = kind.name === 'registered' ? splitBackendId(object).pool : object.id
  return [object.before, object.after].every(rule => {
    if (rule === null) return true
    // The history has no fields of a rule that could not be parsed, so only its id can decide.
    if (isDeepStrictEqual(rule, UNREADABLE)) return rights.ownsId(kind.name, id)
    return access === 'read' ? rights.mayRead(kind, id, rule) : rights.owns(kind, id, rule)
  })
}

export class RuleRestorer {
  readonly #rules: StoredView
  readonly #nowMs: number

  constructor(rules: StoredView, nowMs: number) {
    this.#rules = rules
    this.#nowMs = nowMs
  }

  isRule({ kind }: RecordedObject): boolean {
    return this.#rules.kinds.some(({ name }) => name === kind)
  }

  /**
   * Returns why the rule cannot be restored, as a clause for an error message, or null if it can
   * be.
   */
  whyNotRestorable(object: RecordedObject): string | null {
    if (object.kind === 'purge') return 'a cache purge cannot be undone'
    if (isDeepStrictEqual(object.before, UNREADABLE)) return 'it was invalid'
    const isGone = object.kind === 'registered' && this.#currentState(object) === null
    return isGone ? 'the backend is no longer registered' : null
  }

  /** Whether the stored rule equals the given side of the change. */
  matchesSide(object: RecordedObject, side: Side): boolean {
    const current = this.#currentState(object)
    const recorded = this.#unexpiredSide(object, side)
    if (current === null || recorded === null) return current === recorded
    // `open` is the rule without its secrets, and `digest` stands for the secrets.
    return current.digest === object.digests?.[side] && isDeepStrictEqual(current.open, recorded)
  }

  /**
   * Plans the changes that restore each rule to its `before`. Each change has the rule's current
   * index, so the write fails if another client changes the rule first.
   * @param secrets the node from which replaced secrets are read, or null if the caller may not
   * restore them
   * @throws CannotRevert
   */
  async plan(
    recordedObjects: readonly RecordedObject[],
    secrets: RecordReader | null,
  ): Promise<Restoration> {
    // A rule's secrets may have been replaced since the recorded change. Fetch the earlier secrets
    // of each such rule.
    const formerSecrets = new Map<string, readonly string[]>()
    for (const object of recordedObjects) {
      const digest = this.#unexpiredSide(object, 'before') && object.digests?.before
      if (!digest || digest === this.#currentState(object)?.digest) continue
      const problem = `${object.kind} ${object.id} had other passwords or secret headers`
      if (secrets === null)
        throw new CannotRevert(`${problem}, and only an admin may restore another user's secrets`)
      const found = await FORMER_SECRETS.get(secrets, digest)
      if (found === null)
        throw new CannotRevert(
          `${problem}, which are kept for ${FORMER_SECRETS_DAYS} days only; "raft-nginx diff" shows the rest`,
        )
      formerSecrets.set(digest, found.json())
    }

    const changes: RuleChange[] = []
    const objects: RecordedObject[] = []
    await forEachInTurns(recordedObjects, recordedObject => {
      const { kind, id } = recordedObject
      const current = this.#currentState(recordedObject)
      const restored = this.#unexpiredSide(recordedObject, 'before')
      const digests = { before: current?.digest, after: recordedObject.digests?.before }
      objects.push({ kind, id, before: current?.open ?? null, after: restored, digests })
      if (kind === 'registered') return

      const secrets = formerSecrets.get(digests.after ?? '') ?? current?.secrets ?? []
      // The field `applied` names the file that owns the rule, and a write keeps the stored value
      // by default. `applied: null` removes it if the restored rule had no owner.
      const rule = restored && ({ applied: null, ...joinSecrets(restored, secrets) } as object)
      const index = storedRule(this.#rules, kind, id)?.index ?? 0
      changes.push({ kind, id, rule: rule as RuleFields | null, index })
    })
    for (const change of this.#backendChanges(recordedObjects)) changes.push(change)
    return { changes, objects }
  }

  /** Returns one change per pool, which restores the states of its registered backends. */
  *#backendChanges(recordedObjects: readonly RecordedObject[]): Generator<RuleChange> {
    const backends = recordedObjects.filter(({ kind }) => kind === 'registered')
    const states = new Map(backends.map(({ id, before }) => [id, before]))
    for (const id of new Set(backends.map(recordedObject => splitBackendId(recordedObject).pool))) {
      const { rule, index = 0 } = storedRule(this.#rules, 'registered', id) ?? {}
      const servers = (rule as RegisteredBackends | undefined)?.servers.map(server => ({
        ...server,
        ...states.get(`${id} ${server.address}`),
      }))
      if (servers) yield { kind: 'registered', id, index, rule: { ...rule, servers } }
    }
  }

  /**
   * Returns the stored rule or backend in the form that the history records, or null if it is gone.
   */
  #currentState(object: RecordedObject): FieldsAndSecrets | null {
    const { kind, id } = object
    if (kind !== 'registered')
      return recordedState(`${kind}/${id}`, storedRule(this.#rules, kind, id)?.rule ?? null)
    const { pool, address } = splitBackendId(object)
    const rule = storedRule(this.#rules, kind, pool)?.rule as RegisteredBackends | undefined
    const server = rule?.servers.find(backend => backend.address === address)
    return recordedState(id, server ? { state: server.state } : null)
  }

  /** Returns one side of a recorded change, or null if that rule would have expired by now. */
  #unexpiredSide(object: RecordedObject, side: Side): RecordedObject['before'] {
    const { expires } = object[side] ?? {}
    return typeof expires === 'string' && Date.parse(expires) <= this.#nowMs ? null : object[side]
  }
}

function splitBackendId({ id }: RecordedObject): { pool: string; address: string } {
  const space = id.indexOf(' ')
  return { pool: id.slice(0, space), address: id.slice(space + 1) }
}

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
   * @throws CannotRevert
   */
  planUndo(
    objects: readonly ChangedObject[],
    client: HistoryClient,
    backToMs?: number,
  ): Promise<UndoPlan>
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

/**
 * An undo or rollback is not possible, and nothing was changed. The message is for the operator.
 */
export class CannotRevert extends Error {
  override readonly name = 'CannotRevert'
}
