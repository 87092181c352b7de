/** The parsed rules in an agent's memory, and their compilation into rows for nginx. */
import { messageOf } from '../../lib/error-message.ts'
import type { Work } from '../../lib/work.ts'
import type { Stored } from '../../platform/records.ts'
import type { CommonFields, RuleFault } from '../../platform/rules/api-types.ts'
import {
  type Compiler,
  introduce,
  type Reviewer,
  type RuleKind,
  type RuleView,
} from '../../platform/rules/kind.ts'
import { KindRows } from './compiled/versions.ts'
import { kindNamed, parseRule } from './validation.ts'

export interface StoredRule {
  readonly rule: CommonFields
  /** log index of its last change */
  readonly index: number
}

interface OfKind {
  readonly stored: Map<string, StoredRule>
  /** those that are not switched off, and those that derive from other rules */
  readonly active: Map<string, CommonFields>
  readonly compiler: Compiler<CommonFields>
  readonly rows: KindRows
  reviewer?: Reviewer<CommonFields> | undefined
  /** the ids at the last listing, and those that have changed since */
  listed?: { readonly ids: readonly string[]; readonly changed: Set<string> } | undefined
}

export class RuleSet implements RuleView {
  readonly kinds: readonly RuleKind[]
  /** Rules that are left out, by `kind/id`. A newer agent may have written them. */
  readonly faults = new Map<string, RuleFault>()
  /** No rule expires before this time, Unix ms. */
  nextExpiryMs = Number.POSITIVE_INFINITY
  readonly #byKind = new Map<string, OfKind>()
  /** Unix ms, by `kind/id` */
  readonly #expiries = new Map<string, number>()
  #changedKinds = new Set<string>()

  readonly #onPut: (name: string, isActive: boolean) => void

  /** @param onPut called after each change of a rule, with its `kind/id` */
  constructor(
    kinds: readonly RuleKind[],
    onPut: (name: string, isActive: boolean) => void = () => {},
  ) {
    this.kinds = kinds
    this.#onPut = onPut
  }

  /** As of the last `compile`: `deny=1f… pool=0 …` */
  get versions(): string {
    return this.kinds.map(kind => `${kind.name}=${this.rowsOf(kind).version}`).join(' ')
  }

  /** As of the last `compile`. */
  rowsOf(kind: RuleKind): Pick<KindRows, 'rows' | 'version' | 'bytes'> {
    return this.#of(kind).rows
  }

  /** @param name `kind/id` @returns null unless it is in force */
  activeRule(name: string): CommonFields | null {
    const slash = name.indexOf('/')
    return this.#byKind.get(name.slice(0, slash))?.active.get(name.slice(slash + 1)) ?? null
  }

  all<Rule extends CommonFields>(kind: RuleKind<Rule>): ReadonlyMap<string, Rule> {
    return this.#of(kind).active as Map<string, Rule>
  }

  *reviewerOf(kind: RuleKind): Work<Reviewer<CommonFields> | undefined> {
    const rules = this.#of(kind)
    if (rules.reviewer !== undefined || kind.reviewer === undefined) return rules.reviewer
    rules.reviewer = kind.reviewer()
    return yield* introduce(rules.reviewer, rules.active)
  }

  /** By id, with the rules that are switched off. */
  stored(kind: RuleKind): ReadonlyMap<string, StoredRule> {
    return this.#of(kind).stored
  }

  /** Sorting 100,000 ids takes long, but not if nearly all are in order from the last time. */
  sortedIds(kind: RuleKind): readonly string[] {
    const rules = this.#of(kind)
    const { ids, changed } = rules.listed ?? { ids: [], changed: rules.stored }
    if (changed.size === 0) return ids
    const added = [...changed.keys()].filter(id => rules.stored.has(id))
    rules.listed = {
      ids: ids
        .filter(id => !changed.has(id))
        .concat(added)
        .sort(),
      changed: new Set(),
    }
    return rules.listed.ids
  }

  /** `kind/id` of all rules, valid or not. */
  names(): Set<string> {
    const names = new Set(this.faults.keys())
    for (const [kind, { stored }] of this.#byKind) {
      for (const id of stored.keys()) names.add(`${kind}/${id}`)
    }
    return names
  }

  /** @param name `kind/id` @param record null: deleted */
  put(name: string, record: Pick<Stored<CommonFields>, 'index' | 'json'> | null): void {
    this.#put(name, record)
    this.#onPut(name, this.activeRule(name) !== null)
  }

  #put(name: string, record: Pick<Stored<CommonFields>, 'index' | 'json'> | null): void {
    const kindName = name.slice(0, name.indexOf('/'))
    const id = name.slice(kindName.length + 1)
    this.#remove(kindName, id)
    if (record === null) return
    try {
      const kind = kindNamed(this.kinds, kindName)
      const rule = parseRule(kind, id, record.json())
      if (!rule.off) this.#activate(kind, id, rule)
      this.#of(kind).stored.set(id, { rule, index: record.index })
      if (rule.expires !== undefined) this.#expireAt(name, Date.parse(rule.expires))
    } catch (error) {
      this.faults.set(name, { kind: kindName, id, fault: messageOf(error) })
    }
  }

  /** Drops expired rules. Each agent does so by its own clock, so a ban ends on a node that is cut off, too. */
  *expire(nowMs: number): Work<void> {
    if (nowMs < this.nextExpiryMs) return
    this.nextExpiryMs = Number.POSITIVE_INFINITY
    for (const [name, atMs] of this.#expiries) {
      if (atMs > nowMs) {
        this.nextExpiryMs = Math.min(this.nextExpiryMs, atMs)
        continue
      }
      this.put(name, null)
      yield 1
    }
  }

  /** The kinds and rows that have changed since the last call. A kind that fails to compile keeps its rows. */
  *compile(): Work<{ kinds: ReadonlySet<string>; rows: ReadonlyMap<string, string | null> }> {
    const kinds = this.#changedKinds
    this.#changedKinds = new Set()
    const rows = new Map<string, string | null>()
    for (const kind of this.kinds) {
      if (![kind.name, ...(kind.uses ?? [])].some(name => kinds.has(name))) continue
      this.faults.delete(`${kind.name}/`)
      try {
        for (const [name, text] of this.#of(kind).compiler.compile(this)) {
          rows.set(name, text)
          this.#of(kind).rows.set(name, text)
          yield 1
        }
      } catch (error) {
        const fault = `cannot compile the rules of kind ${kind.name}: ${messageOf(error)}`
        this.faults.set(`${kind.name}/`, { kind: kind.name, id: '', fault })
      }
    }
    return { kinds, rows }
  }

  #expireAt(name: string, atMs: number): void {
    this.#expiries.set(name, atMs)
    this.nextExpiryMs = Math.min(this.nextExpiryMs, atMs)
  }

  #remove(kind: string, id: string): void {
    this.faults.delete(`${kind}/${id}`)
    const rules = this.#byKind.get(kind)
    if (rules?.listed && rules.listed.changed.add(id).size > rules.stored.size)
      rules.listed = undefined
    if (!rules?.stored.delete(id)) return
    this.#expiries.delete(`${kind}/${id}`)
    if (rules.active.has(id)) this.#activate(kindNamed(this.kinds, kind), id, null)
  }

  /** Puts a rule in force, with those that derive from it. @param rule null ends them */
  #activate(kind: RuleKind, id: string, rule: CommonFields | null): void {
    const { active, compiler, reviewer } = this.#of(kind)
    const source = rule ?? active.get(id)
    compiler.update(id, rule)
    reviewer?.update(id, rule)
    if (rule === null) active.delete(id)
    else active.set(id, rule)
    this.#changedKinds.add(kind.name)
    for (const [name, otherId, other] of (source && kind.derive?.(source, id)) ?? [])
      this.#activate(kindNamed(this.kinds, name), otherId, rule && other)
  }

  #of(kind: RuleKind): OfKind {
    let rules = this.#byKind.get(kind.name)
    if (rules === undefined) {
      rules = {
        stored: new Map(),
        active: new Map(),
        compiler: kind.compiler(),
        rows: new KindRows(),
      }
      this.#byKind.set(kind.name, rules)
    }
    return rules
  }
}
