/**
 * Decides which rules one gateway applies: the stored rules, with the staged change on top if it has reached the gateway,
 * without those of groups that the gateway is not in. nginx's memory, the compiler, limits and `explain` all get these.
 */
import type { Work } from '../../lib/work.ts'
import type { CommonFields, RuleFault } from '../../model/rules/api-types.ts'
import { isMembershipKind, selects } from '../../model/rules/groups.ts'
import type { RuleKind } from '../../model/rules/kind.ts'
import { splitName } from '../plan/validation.ts'
import type { RuleWriteMap } from '../staging/staged.ts'
import { CompiledRules, type RowsChanged } from './active-rules.ts'
import { GATEWAY, GROUP } from './group-kinds.ts'

export interface GatewayViewOptions {
  readonly kinds: readonly RuleKind[]
  /**
   * The gateway's name. Null selects every rule: the compiler gets rules that its agent has already
   * selected.
   */
  readonly node: string | null
  stored(kind: RuleKind): ReadonlyMap<string, { readonly rule: CommonFields }>
  /** Called after each change of a rule of this gateway, with its `kind/id`. */
  onChange(name: string, isActive: boolean): void
}

const NO_WRITES: RuleWriteMap = new Map()

export class GatewayView {
  readonly here: CompiledRules
  /** The rules of other groups. They are compiled so that the leader knows how much memory they take there. */
  readonly elsewhere: CompiledRules
  readonly #options: GatewayViewOptions
  #groups: ReadonlySet<string> = new Set()
  #mayHaveOtherGroups = false
  #staged = NO_WRITES
  /** The gateway's local overrides of rules, by `kind/id`. */
  readonly #own = new Map<string, CommonFields>()
  /**
   * The `kind/id` of each rule whose staged version or override has changed since the last
   * `compile`.
   */
  readonly #due = new Set<string>()

  constructor(options: GatewayViewOptions) {
    this.#options = options
    this.here = new CompiledRules(options.kinds)
    this.elsewhere = new CompiledRules(options.kinds)
  }

  /**
   * Sets the writes of the staged change. Pass null if no staged change has reached this gateway.
   */
  setStaged(writes: RuleWriteMap | null): void {
    const old = this.#staged
    const next = writes ?? NO_WRITES
    if (old === next) return
    for (const [name, rule] of old) if (next.get(name) !== rule) this.#due.add(name)
    for (const [name, rule] of next) if (old.get(name) !== rule) this.#due.add(name)
    this.#staged = next
  }

  /** Overrides a rule on this gateway only. With a null `rule`, the stored rule applies again. */
  overrule(name: string, rule: CommonFields | null): void {
    if (rule === null) this.#own.delete(name)
    else this.#own.set(name, rule)
    this.#due.add(name)
  }

  /** Files a rule under `here` or `elsewhere`. Call this after each change of a stored rule. */
  place(kind: RuleKind, id: string): void {
    if (isMembershipKind(kind.name)) {
      this.#mayHaveOtherGroups = true
      return
    }
    const given = this.#ruleOf(kind, id)
    const rule = given?.off ? null : given
    const isHere =
      rule?.group === undefined || this.#options.node === null || this.#groups.has(rule.group)
    this.elsewhere.active.set(kind, id, isHere ? null : rule)
    if (this.here.active.set(kind, id, isHere ? rule : null))
      this.#options.onChange(`${kind.name}/${id}`, isHere && rule !== null)
  }

  /** Returns the changed rows of this gateway, and the changed kinds of all groups. */
  *compile(faults: Map<string, RuleFault>): Work<RowsChanged> {
    yield* this.#placeStaged()
    if (this.#mayHaveOtherGroups) yield* this.#regroup()
    const others = yield* this.elsewhere.compile(new Map())
    const { kinds, rows } = yield* this.here.compile(faults)
    return { kinds: new Set([...kinds, ...others.kinds]), rows }
  }

  #ruleOf<Rule extends CommonFields>(kind: RuleKind<Rule>, id: string): Rule | null {
    const own = this.#own.size > 0 ? this.#own.get(`${kind.name}/${id}`) : undefined
    if (own !== undefined) return own as Rule
    const stored = (this.#options.stored(kind).get(id)?.rule ?? null) as Rule | null
    if (this.#staged.size === 0) return stored
    const staged = this.#staged.get(`${kind.name}/${id}`)
    if (staged !== undefined) return staged as Rule | null
    const { follows } = kind
    return stored && follows && this.#staged.has(`${follows.kind}/${id}`)
      ? follows.whileStaged(stored)
      : stored
  }

  *#placeStaged(): Work<void> {
    for (const name of this.#due) {
      this.#due.delete(name)
      const [kindName, id] = splitName(name)
      for (const kind of this.#options.kinds)
        if (kind.name === kindName || kind.follows?.kind === kindName) this.place(kind, id)
      yield 1
    }
  }

  *#regroup(): Work<void> {
    this.#mayHaveOtherGroups = false
    const old = this.#groups
    const groups = this.#ownGroups()
    if (old.size === groups.size && [...old].every(group => groups.has(group))) return
    this.#groups = groups
    // Derived rules have no group: they move with their source.
    for (const kind of this.#options.kinds) {
      for (const [id, { group }] of this.#allOf(kind)) {
        if (group !== undefined && old.has(group) !== groups.has(group)) this.place(kind, id)
        yield group === undefined ? 0.01 : 1
      }
    }
  }

  *#allOf(kind: RuleKind): Iterable<readonly [string, CommonFields]> {
    yield* this.here.active.all(kind)
    yield* this.elsewhere.active.all(kind)
  }

  #ownGroups(): Set<string> {
    const { node, stored } = this.#options
    const labels = (node !== null && this.#ruleOf(GATEWAY, node)?.labels) || {}
    const staged = [...this.#staged.keys()].filter(name => name.startsWith(`${GROUP.name}/`))
    const names = [...stored(GROUP).keys(), ...staged.map(name => splitName(name)[1])]
    return new Set(
      names.filter(name => {
        const group = this.#ruleOf(GROUP, name)
        return group !== null && selects(group.select, labels)
      }),
    )
  }
}
