/**
 * Builds the history entry for a write of rules, for rule-writer.ts. The entry lists each changed
 * rule as an object with its state before and after, and without its secrets (secrets.ts).
 * restoring.ts does the reverse, for `undo`.
 */

import { forEachInTurns } from '../../../lib/os/turns.ts'
import { type PreparedChange, prepareChange } from '../../../platform/history/record.ts'
import type { RecordedObject } from '../../../platform/history/storage.ts'
import { commit, type RecordNode } from '../../../platform/records.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import type { Change, ChangedObject, Origin } from '../../../types/changes.ts'
import type { CommonFields } from '../../model/rules/api-types.ts'
import type { RuleSet } from '../active/rule-set.ts'
import { splitName } from '../plan/validation.ts'
import {
  type FieldsAndSecrets,
  FORMER_SECRETS,
  FORMER_SECRETS_DAYS,
  splitSecrets,
} from './secrets.ts'

/** The data that the history records about a write, besides its rules. */
export interface HistoryMetadata {
  /** The author of the change, and the author's notes. */
  readonly origin: Origin
  /**
   * If given, the history lists these objects instead of the changed rules. For example, it can
   * list an edge instead of the rule that holds the edge's labels.
   */
  readonly recordedAs?: readonly RecordedObject[]
  /**
   * `reverts` is set for an undo or rollback. Such a write goes to all gateways at once, never
   * through a rollout. If it conflicts with the change of a running rollout, that change is
   * dropped.
   */
  readonly reverts?: {
    /** The number of the change that is undone, or to which the rules are rolled back. */
    readonly marks: Pick<Change, 'undoes' | 'rollsBackTo'>
    /** The objects other than rules that the same transaction changes. */
    readonly objects: readonly RecordedObject[]
    readonly operations: readonly Operation[]
  }
}

/**
 * The part of an agent's rules that the history reads. `faults` lists the stored rules that cannot
 * be parsed.
 */
export type StoredView = Pick<RuleSet, 'kinds' | 'stored' | 'faults'>
/** A rule of the kind `registered`: the backends that have added themselves to one pool. */
export type RegisteredBackends = CommonFields & {
  readonly servers: readonly { readonly address: string; readonly state: string }[]
}
type Writes = Iterable<readonly [name: string, rule: CommonFields | null]>

/** The placeholder that the history records for a rule that could not be parsed. */
export const UNREADABLE = { unreadable: true }
/**
 * These fields are not recorded, because the leader generates them again when a rule is restored.
 */
const GENERATED_FIELDS = ['serial', 'generation', 'previous', 'salt']
const SECRETS_TTL_MS = FORMER_SECRETS_DAYS * 86_400_000
/** The maximum number of replaced secrets that are stored in one log entry. */
const SECRETS_PER_ENTRY = 50

export class RuleRecorder {
  readonly #rules: StoredView
  readonly #routineJudge = new AutomaticChangeDetector()

  constructor(rules: StoredView) {
    this.#rules = rules
  }

  /**
   * Prepares the record for `commitChange`, or returns null if the writes change nothing. Call it
   * before the writes are stored. `isScoped` says whether the author is a token that is limited to
   * certain rules.
   * @throws WriteFailed
   */
  async prepare(
    node: RecordNode,
    writes: Writes,
    { origin, reverts, recordedAs, isScoped }: HistoryMetadata & { readonly isScoped: boolean },
    timeMs: number,
  ): Promise<PreparedChange | null> {
    if (recordedAs) return prepareChange(node, { origin, objects: recordedAs, timeMs })

    const { objects, secrets, isRegistration } = await this.#objectsOf(writes)
    const { marks, objects: others = [] } = reverts ?? {}
    for (const object of others) objects.push(object)
    if (objects.length === 0) return null

    // Store the replaced secrets first, so that an undo can restore them.
    while (secrets.length > 0) await commit(node, secrets.splice(0, SECRETS_PER_ENTRY))

    // The change counts as automatic if a backend has registered itself, or if the change looks
    // like a ban or purge by a program. An undo or rollback (`marks`) is never automatic.
    const isAutomatic =
      !marks &&
      (isRegistration || this.#routineJudge.countAndDetect(objects, origin, isScoped, timeMs))
    const draft = { origin, objects, timeMs, ...marks, ...(isAutomatic && { automatic: true }) }
    return prepareChange(node, draft)
  }

  /**
   * Returns the objects to record, and the operations that keep the replaced secrets. The results
   * of health checks (rules of the kind `health`) are not recorded.
   */
  async #objectsOf(
    writes: Writes,
  ): Promise<{ objects: RecordedObject[]; secrets: Operation[]; isRegistration: boolean }> {
    const objects: RecordedObject[] = []
    const secrets: Operation[] = []
    let hasFirstBackend = false
    await forEachInTurns(writes, ([name, rule]) => {
      const [kind, id] = splitName(name)
      const old = storedRule(this.#rules, kind, id)?.rule ?? null
      if (kind === 'registered') {
        objects.push(
          ...changedStates(id, old as RegisteredBackends | null, rule as RegisteredBackends | null),
        )
        hasFirstBackend ||= old === null
      } else if (kind !== 'health') {
        const before = recordedState(name, this.#rules.faults.has(name) ? UNREADABLE : old)
        const after = recordedState(name, rule)
        objects.push(...toRecordedObjects(kind, id, before, after))
        if (before?.digest && before.digest !== after?.digest)
          secrets.push(FORMER_SECRETS.set(before.digest, before.secrets, { ttlMs: SECRETS_TTL_MS }))
      }
    })
    // The first backend that registers itself also creates its pool. If that pool is the only
    // object to record, the write is a registration, and counts as automatic.
    return { objects, secrets, isRegistration: hasFirstBackend && objects.length === 1 }
  }
}

export function storedRule(
  rules: StoredView,
  kindName: string,
  id: string,
): { readonly rule: CommonFields; readonly index: number } | undefined {
  const kind = rules.kinds.find(({ name }) => name === kindName)
  return kind && rules.stored(kind).get(id)
}

/**
 * Returns the rule `kind/id` as the history records it: without generated fields, and with its
 * secrets split off.
 */
export function recordedState(name: string, rule: object | null): FieldsAndSecrets | null {
  if (rule === null) return null
  const lasting = Object.entries(rule).filter(
    ([field, value]) => value !== undefined && !GENERATED_FIELDS.includes(field),
  )
  return splitSecrets(name, Object.fromEntries(lasting))
}

/** Returns the object to record for one rule, or an empty list if the rule has not changed. */
function toRecordedObjects(
  kind: string,
  id: string,
  before: FieldsAndSecrets | null,
  after: FieldsAndSecrets | null,
): RecordedObject[] {
  // A repeated purge changes only its cache generation, which the history leaves out. Its `before`
  // and `after` are therefore equal, but the purge must still be recorded.
  if (kind !== 'purge' && JSON.stringify(before) === JSON.stringify(after)) return []
  const digests = (before?.digest ?? after?.digest) && {
    digests: { before: before?.digest, after: after?.digest },
  }
  // `open` is the rule without its secrets.
  return [{ kind, id, before: before?.open ?? null, after: after?.open ?? null, ...digests }]
}

/**
 * Returns the state changes that an operator made to registered backends, with ids of the form
 * `POOL ADDRESS`. A backend's registration and its expiry are not recorded.
 */
function changedStates(
  pool: string,
  before: RegisteredBackends | null,
  after: RegisteredBackends | null,
): RecordedObject[] {
  const states = new Map(before?.servers.map(({ address, state }) => [address, state]))
  return (after?.servers ?? []).flatMap(({ address, state }) => {
    const old = states.get(address) ?? state
    const id = `${pool} ${address}`
    return old === state ? [] : { kind: 'registered', id, before: { state: old }, after: { state } }
  })
}

/**
 * More bans or purges than this in one minute, all with the same author and notes, are taken to
 * come from a program.
 */
const PER_MINUTE_MAX = 10
/** A program's typical change has no message, and holds at most this many bans or purges. */
const ADDRESSES_MAX = 10
/** Matches one visitor: an address, or an IPv6 network with a prefix of at least 64 bits. */
const ONE_VISITOR = /^[^/]+$|\/(?:6[4-9]|[7-9]\d|1\d\d)$/

/**
 * Guesses whether a ban or purge is automatic, that is, made by a program such as fail2ban. The
 * history keeps automatic changes in a separate list, so that they do not push out the changes of
 * people. A program may run as the same user as an operator, so the author alone does not tell them
 * apart. The guess also depends on what is written, and how often. A wrong guess loses nothing:
 * `undo` can take a change back from either list.
 */
export class AutomaticChangeDetector {
  #minute = 0
  /**
   * The number of changes by origin (the author together with the notes, such as a message), in
   * this minute and in the previous one.
   */
  #counts = new Map<string, number>()
  #previousCounts = new Map<string, number>()

  /**
   * Counts the change, and returns whether it seems to be automatic.
   * @param isScoped whether the author is a token that is limited to certain rules, which is
   * typical of a program's token
   */
  countAndDetect(
    objects: readonly ChangedObject[],
    origin: Origin,
    isScoped: boolean,
    nowMs: number,
  ): boolean {
    if (!objects.every(isBanOrPurge)) return false
    if (this.#count(origin, nowMs) > PER_MINUTE_MAX) return true
    // `byHand` is the client's statement that a person has typed the command.
    if (origin.byHand) return false
    const isSmallWithoutMessage = origin.message === undefined && objects.length <= ADDRESSES_MAX
    return isScoped || objects.every(object => looksAutomatic(object, isSmallWithoutMessage))
  }

  /**
   * Counts a change, and returns its origin's count in this or the previous minute, whichever is
   * higher.
   */
  #count({ author, ...notes }: Origin, nowMs: number): number {
    const minute = Math.floor(nowMs / 60_000)
    if (minute !== this.#minute) {
      this.#previousCounts = minute === this.#minute + 1 ? this.#counts : new Map()
      this.#counts = new Map()
      this.#minute = minute
    }
    // `accessor` is the public id of the author's token.
    const key = JSON.stringify([author.accessor ?? author, notes])
    const count = (this.#counts.get(key) ?? 0) + 1
    this.#counts.set(key, count)
    return Math.max(count, this.#previousCounts.get(key) ?? 0)
  }
}

/**
 * Whether the object is a ban or a purge. A rule from a file of `raft-nginx apply` does not count,
 * since a person maintains that file. The rule's field `applied` names such a file.
 */
function isBanOrPurge({ kind, before, after }: ChangedObject): boolean {
  const { applied } = after ?? before ?? {}
  return (kind === 'deny' || kind === 'purge') && applied === undefined
}

/**
 * Returns true if a ban or purge looks as if a program has made it. That holds for:
 * - a purge in a small change without a message
 * - a ban of one visitor that is temporary, or is in a small change without a message
 * - a temporary ban of a network from an imported list (`source`)
 * @param isSmallWithoutMessage whether the change has no message and only a few objects
 */
function looksAutomatic(
  { kind, id, before, after }: ChangedObject,
  isSmallWithoutMessage: boolean,
): boolean {
  if (kind === 'purge') return isSmallWithoutMessage
  const { expires, source } = after ?? before ?? {}
  return ONE_VISITOR.test(id)
    ? isSmallWithoutMessage || expires !== undefined
    : Boolean(expires && source)
}
