/**
 * Supports `undo` and `rollback` of rules: decides who may see and restore a rule in the history,
 * and plans the changes that restore it. sites/undo calls this.
 *
 * The history records each rule as an object with two sides, `before` and `after` the change.
 * Secrets are replaced by a digest (secrets.ts). An object of the kind `registered` is special: it
 * holds the state of one self-registered backend, and its id is `POOL ADDRESS`.
 */
import { isDeepStrictEqual } from 'node:util'
import { forEachInTurns } from '../../../lib/os/turns.ts'
import type { RecordedObject } from '../../../platform/history/storage.ts'
import type { RecordReader } from '../../../platform/records.ts'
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

export type Side = 'before' | 'after'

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
   * @returns the plan, or a string that says why restoring is not possible
   */
  async plan(
    objects: readonly RecordedObject[],
    secrets: RecordReader | null,
  ): Promise<Restoration | string> {
    // A rule's secrets may have been replaced since the recorded change. Fetch the earlier secrets
    // of each such rule.
    const formerSecrets = new Map<string, readonly string[]>()
    for (const object of objects) {
      const digest = this.#unexpiredSide(object, 'before') && object.digests?.before
      if (!digest || digest === this.#currentState(object)?.digest) continue
      const problem = `${object.kind} ${object.id} had other passwords or secret headers`
      if (secrets === null)
        return `${problem}, and only an admin may restore another user's secrets`
      const found = await FORMER_SECRETS.get(secrets, digest)
      if (found === null)
        return `${problem}, which are kept for ${FORMER_SECRETS_DAYS} days only; "raft-nginx diff" shows the rest`
      formerSecrets.set(digest, found.json())
    }

    return this.#plan(objects, formerSecrets)
  }

  async #plan(
    recordedObjects: readonly RecordedObject[],
    formerSecrets: ReadonlyMap<string, readonly string[]>,
  ): Promise<Restoration> {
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
