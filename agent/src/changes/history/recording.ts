/** What the history gets of a write of rules. restoring.ts is the way back. */
import type { Work } from '../../lib/work.ts'
import type { Operation } from '../../machine/kv/transaction.ts'
import type { Change, Origin } from '../../model/history/api-types.ts'
import type { CommonFields } from '../../model/rules/api-types.ts'
import { finishInTurns } from '../../os/turns.ts'
import { commit, type RecordNode } from '../../platform/records.ts'
import type { RuleSet } from '../active/rule-set.ts'
import { splitName } from '../plan/validation.ts'
import { type PreparedChange, prepareChange } from './record.ts'
import { RoutineJudge } from './routine.ts'
import { FORMER_SECRETS, FORMER_SECRETS_DAYS, type Split, splitSecrets } from './secrets.ts'
import type { RecordedObject } from './storage.ts'

export interface Recorded {
  /** for the history */
  readonly origin: Origin
  /** What the history gets in place of the changes of rules. */
  readonly recordedAs?: readonly RecordedObject[]
  /** An undo or rollback. It is never staged, and drops a staged change that is in its way. */
  readonly reverts?: {
    readonly marks: Pick<Change, 'undoes' | 'rollsBackTo'>
    /** what the same transaction does to things other than rules */
    readonly objects: readonly RecordedObject[]
    readonly operations: readonly Operation[]
  }
}

export type StoredView = Pick<RuleSet, 'kinds' | 'stored' | 'faults'>
export type Registered = CommonFields & {
  readonly servers: readonly { readonly address: string; readonly state: string }[]
}
type Writes = Iterable<readonly [name: string, rule: CommonFields | null]>

/** In place of a rule that could not be read. */
export const UNREADABLE = { unreadable: true }
/** The leader makes these anew when a rule is restored. */
const FLEETING = ['serial', 'generation', 'previous', 'salt']
const SECRETS_TTL_MS = FORMER_SECRETS_DAYS * 86_400_000
const SECRETS_PER_ENTRY = 50

export class RuleRecorder {
  readonly #rules: StoredView
  readonly #judge = new RoutineJudge()

  constructor(rules: StoredView) {
    this.#rules = rules
  }

  /**
   * Call it before the writes are stored; `commitChange` takes the result. Null: they are no change.
   * @throws WriteFailed
   */
  async prepare(
    node: RecordNode,
    writes: Writes,
    { origin, reverts, recordedAs, isScoped }: Recorded & { readonly isScoped: boolean },
    timeMs: number,
  ): Promise<PreparedChange | null> {
    if (recordedAs) return prepareChange(node, { origin, objects: recordedAs, timeMs })
    const { objects, secrets, isRegistration } = await finishInTurns(this.#objectsOf(writes))
    const { marks, objects: others = [] } = reverts ?? {}
    for (const object of others) objects.push(object)
    if (objects.length === 0) return null
    while (secrets.length > 0) await commit(node, secrets.splice(0, SECRETS_PER_ENTRY))
    const isAutomatic =
      !marks && (isRegistration || this.#judge.isRoutine(objects, origin, isScoped, timeMs))
    const draft = { origin, objects, timeMs, ...marks, ...(isAutomatic && { automatic: true }) }
    return prepareChange(node, draft)
  }

  *#objectsOf(
    writes: Writes,
  ): Work<{ objects: RecordedObject[]; secrets: Operation[]; isRegistration: boolean }> {
    const objects: RecordedObject[] = []
    const secrets: Operation[] = []
    let hasNewServers = false
    for (const [name, rule] of writes) {
      yield 0.5
      const [kind, id] = splitName(name)
      const old = storedRule(this.#rules, kind, id)?.rule ?? null
      if (kind === 'registered') {
        objects.push(...changedStates(id, old as Registered | null, rule as Registered | null))
        hasNewServers ||= old === null
      } else if (kind !== 'health') {
        const before = recordedState(name, this.#rules.faults.has(name) ? UNREADABLE : old)
        const after = recordedState(name, rule)
        objects.push(...objectOf(kind, id, before, after))
        if (before?.digest && before.digest !== after?.digest)
          secrets.push(FORMER_SECRETS.set(before.digest, before.secrets, { ttlMs: SECRETS_TTL_MS }))
      }
    }
    // The first server that registers creates its pool.
    return { objects, secrets, isRegistration: hasNewServers && objects.length === 1 }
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

/** @param name `kind/id` */
export function recordedState(name: string, rule: object | null): Split | null {
  if (rule === null) return null
  const lasting = Object.entries(rule).filter(
    ([field, value]) => value !== undefined && !FLEETING.includes(field),
  )
  return splitSecrets(name, Object.fromEntries(lasting))
}

function objectOf(
  kind: string,
  id: string,
  before: Split | null,
  after: Split | null,
): RecordedObject[] {
  // The cache is purged again, though only the generation changes.
  if (kind !== 'purge' && JSON.stringify(before) === JSON.stringify(after)) return []
  const digests = (before?.digest ?? after?.digest) && {
    digests: { before: before?.digest, after: after?.digest },
  }
  return [{ kind, id, before: before?.open ?? null, after: after?.open ?? null, ...digests }]
}

/** Registered servers come and go by themselves. Only the state that an operator gives one is a change; its id is `POOL ADDRESS`. */
function changedStates(
  pool: string,
  before: Registered | null,
  after: Registered | null,
): RecordedObject[] {
  const states = new Map(before?.servers.map(({ address, state }) => [address, state]))
  return (after?.servers ?? []).flatMap(({ address, state }) => {
    const old = states.get(address) ?? state
    const id = `${pool} ${address}`
    return old === state ? [] : { kind: 'registered', id, before: { state: old }, after: { state } }
  })
}
