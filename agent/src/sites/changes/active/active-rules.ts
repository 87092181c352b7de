/**
 * Holds the active rules of an agent, and compiles them into rows. A row is one entry of nginx's
 * shared memory, with a name and a text, which njs reads. rule-set.ts and gateway-view.ts use these
 * classes.
 *
 * Here, a rule is active if it is neither switched off nor expired. A `Compiler` is the object with
 * which one kind turns its rules into rows, and not the compiler process. A function that returns
 * `Work` is a long computation that can pause at each `yield`. The yielded number estimates the
 * cost of the last step.
 */
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { Work } from '../../../lib/pure/work.ts'
import type { CommonFields, RuleFault } from '../../model/rules/api-types.ts'
import type { Compiler, RuleKind, RuleView } from '../../model/rules/kind.ts'
import { kindNamed } from '../plan/validation.ts'
import { KindRows } from './versions.ts'

type OnUpdate = (kind: RuleKind, id: string, rule: CommonFields | null) => void

/**
 * The active rules by kind and id. A rule may imply rules of other kinds (`RuleKind.derive`). These
 * derived rules are not stored: they are added and removed here, together with their source.
 */
export class ActiveRules implements RuleView {
  readonly #kinds: readonly RuleKind[]
  readonly #byKind: ReadonlyMap<string, Map<string, CommonFields>>
  readonly #onUpdate: OnUpdate

  /** @param onUpdate called for each rule that is set or removed (null), including derived rules */
  constructor(kinds: readonly RuleKind[], onUpdate: OnUpdate) {
    this.#kinds = kinds
    this.#byKind = new Map(kinds.map(({ name }) => [name, new Map()]))
    this.#onUpdate = onUpdate
  }

  all<Rule extends CommonFields>(kind: Pick<RuleKind<Rule>, 'name'>): ReadonlyMap<string, Rule> {
    return (this.#byKind.get(kind.name) ?? new Map()) as Map<string, Rule>
  }

  /**
   * Adds or replaces a rule. A null `rule` removes it.
   * @returns whether anything has changed
   */
  set(kind: RuleKind, id: string, rule: CommonFields | null): boolean {
    const old = this.all(kind).get(id) ?? null
    if (old === rule) return false
    if (old !== null) this.#update(kind, id, old, false)
    if (rule !== null) this.#update(kind, id, rule, true)
    return true
  }

  #update(kind: RuleKind, id: string, rule: CommonFields, isActive: boolean): void {
    this.#onUpdate(kind, id, isActive ? rule : null)
    if (isActive) this.#byKind.get(kind.name)?.set(id, rule)
    else this.#byKind.get(kind.name)?.delete(id)

    for (const [derivedKind, derivedId, derivedRule] of kind.derive?.(rule, id) ?? [])
      this.#update(kindNamed(this.#kinds, derivedKind), derivedId, derivedRule, isActive)
  }
}

export interface RowsChanged {
  /** The names of the kinds whose rules have changed. */
  readonly kinds: ReadonlySet<string>
  /** The changed rows by name. A deleted row is null. */
  readonly rows: ReadonlyMap<string, string | null>
}

/** A set of active rules together with their rows. `compile` brings the rows up to date. */
export class CompiledRules {
  readonly active: ActiveRules
  readonly #kinds: readonly RuleKind[]
  readonly #byKind = new Map<string, { compiler: Compiler<CommonFields>; rows: KindRows }>()
  #changedKinds = new Set<string>()

  constructor(kinds: readonly RuleKind[]) {
    this.#kinds = kinds
    this.active = new ActiveRules(kinds, (kind, id, rule) => {
      this.#stateOfKind(kind).compiler.update(id, rule)
      this.#changedKinds.add(kind.name)
    })
  }

  /** Returns the rows of a kind as of the last `compile`. */
  rowsOf(kind: RuleKind): Pick<KindRows, 'rows' | 'version' | 'bytes'> {
    return this.#stateOfKind(kind).rows
  }

  /**
   * Returns the kinds and rows that have changed since the last call. A kind that fails to compile
   * keeps its rows, and gets an entry in `faults`.
   */
  *compile(faults: Map<string, RuleFault>): Work<RowsChanged> {
    const kinds = this.#changedKinds
    this.#changedKinds = new Set()
    const rows = new Map<string, string | null>()
    for (const kind of this.#kinds) {
      // Compile a kind again if its own rules have changed, or those of another kind that its rows
      // depend on (`uses`).
      if (![kind.name, ...(kind.uses ?? [])].some(name => kinds.has(name))) continue

      // `faults` is keyed by `kind/id`. An error that concerns the whole kind has an empty id.
      faults.delete(`${kind.name}/`)
      try {
        for (const [name, text] of this.#stateOfKind(kind).compiler.compile(this.active)) {
          rows.set(name, text)
          this.#stateOfKind(kind).rows.set(name, text)
          yield 1
        }
      } catch (error) {
        const fault = `cannot compile the rules of kind ${kind.name}: ${messageOf(error)}`
        faults.set(`${kind.name}/`, { kind: kind.name, id: '', fault })
      }
    }
    return { kinds, rows }
  }

  /** Returns the compiler and the rows of a kind, and creates them on first use. */
  #stateOfKind(kind: RuleKind): { compiler: Compiler<CommonFields>; rows: KindRows } {
    let state = this.#byKind.get(kind.name)
    if (state === undefined) {
      state = { compiler: kind.compiler(), rows: new KindRows() }
      this.#byKind.set(kind.name, state)
    }
    return state
  }
}
