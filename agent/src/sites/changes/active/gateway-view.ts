/**
 * Decides which rules one gateway applies. It starts from the stored rules. A rollout gives a
 * change (the staged change) to a few gateways at a time; if it has reached this gateway, the
 * staged rules replace the stored ones. Rules that are limited to a group of other gateways are
 * left out. nginx's memory, the compiler, limits and `explain` all get the result through
 * `RuleSet`.
 *
 * A function that returns `Work` is a long computation that can pause at each `yield`. The yielded
 * number estimates the cost of the last step.
 */
import type { Work } from '../../../lib/pure/work.ts'
import { isMembershipKind, selects } from '../../../types/rules/groups.ts'
import type { CommonFields, RuleFault } from '../../model/rules/api-types.ts'
import type { RuleKind } from '../../model/rules/kind.ts'
import { splitName } from '../plan/validation.ts'
import type { RuleWriteMap } from '../staging/staged.ts'
import { CompiledRules, type RowsChanged } from './active-rules.ts'
import { GATEWAY, GROUP } from './group-kinds.ts'

export interface GatewayViewOptions {
  readonly kinds: readonly RuleKind[]
  /**
   * The gateway's name. With null, the rules of all groups apply. The compiler process passes null,
   * because its agent sends it only the rules for this gateway.
   */
  readonly node: string | null
  /** Returns the stored rules of a kind, by id. */
  stored(kind: RuleKind): ReadonlyMap<string, { readonly rule: CommonFields }>
  /** Called after each change of a rule of this gateway, with its `kind/id`. */
  onChange(name: string, isActive: boolean): void
}

const NO_WRITES: RuleWriteMap = new Map()

export class GatewayView {
  /**
   * The rules that this gateway applies. `here.active` holds the rules, and `here.compile` turns
   * them into rows.
   */
  readonly here: CompiledRules
  /**
   * The rules that are limited to groups that this gateway is not in. They are compiled only so
   * that the leader knows how much memory they take on the gateways of those groups.
   */
  readonly elsewhere: CompiledRules
  readonly #options: GatewayViewOptions
  /** The names of the groups that this gateway is in. */
  #groups: ReadonlySet<string> = new Set()
  /** True if a label or a group has changed since `#groups` was computed. */
  #areGroupsOutdated = false
  #staged = NO_WRITES
  /** The rules that this gateway alone applies in place of the stored ones, by `kind/id`. */
  readonly #overrides = new Map<string, CommonFields>()
  /**
   * The `kind/id` of each rule whose staged version or override has changed since the last
   * `compile`.
   */
  readonly #pendingNames = new Set<string>()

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
    for (const [name, rule] of old) if (next.get(name) !== rule) this.#pendingNames.add(name)
    for (const [name, rule] of next) if (old.get(name) !== rule) this.#pendingNames.add(name)
    this.#staged = next
  }

  /** Overrides a rule on this gateway only. With a null `rule`, the stored rule applies again. */
  overrule(name: string, rule: CommonFields | null): void {
    if (rule === null) this.#overrides.delete(name)
    else this.#overrides.set(name, rule)
    this.#pendingNames.add(name)
  }

  /**
   * Puts a rule into `here` or into `elsewhere`, depending on its group. Call this after each
   * change of a stored rule.
   */
  classifyRule(kind: RuleKind, id: string): void {
    // nginx does not need a rule that holds labels or defines a group. But such a rule may change
    // which groups this gateway is in.
    if (isMembershipKind(kind.name)) {
      this.#areGroupsOutdated = true
      return
    }

    const effective = this.#effectiveRule(kind, id)
    const rule = effective?.off ? null : effective
    const isHere =
      rule?.group === undefined || this.#options.node === null || this.#groups.has(rule.group)

    this.elsewhere.active.set(kind, id, isHere ? null : rule)
    if (this.here.active.set(kind, id, isHere ? rule : null))
      this.#options.onChange(`${kind.name}/${id}`, isHere && rule !== null)
  }

  /**
   * Compiles the changed rules into rows, which are the entries of nginx's shared memory. Returns
   * this gateway's changed rows, and the kinds in which a rule of any group has changed. A kind
   * that fails to compile gets an entry in `faults`.
   */
  *compile(faults: Map<string, RuleFault>): Work<RowsChanged> {
    yield* this.#placePending()
    if (this.#areGroupsOutdated) yield* this.#regroup()
    const others = yield* this.elsewhere.compile(new Map())
    const { kinds, rows } = yield* this.here.compile(faults)
    return { kinds: new Set([...kinds, ...others.kinds]), rows }
  }

  /** Returns a rule's override if it has one, else its staged version, else its stored version. */
  #effectiveRule<Rule extends CommonFields>(kind: RuleKind<Rule>, id: string): Rule | null {
    const override =
      this.#overrides.size > 0 ? this.#overrides.get(`${kind.name}/${id}`) : undefined
    if (override !== undefined) return override as Rule

    const stored = (this.#options.stored(kind).get(id)?.rule ?? null) as Rule | null
    if (this.#staged.size === 0) return stored
    const staged = this.#staged.get(`${kind.name}/${id}`)
    if (staged !== undefined) return staged as Rule | null

    // A rule may depend on ("follow") the rule of another kind with the same id. For example,
    // health results follow their pool. While this gateway applies a staged version of the pool,
    // `whileStaged` adjusts the stored health results.
    const { follows } = kind
    return stored && follows && this.#staged.has(`${follows.kind}/${id}`)
      ? follows.whileStaged(stored)
      : stored
  }

  /** Calls `classifyRule` for each rule in `#pendingNames`, and for the rules that depend on it. */
  *#placePending(): Work<void> {
    for (const name of this.#pendingNames) {
      this.#pendingNames.delete(name)
      const [kindName, id] = splitName(name)
      for (const kind of this.#options.kinds)
        if (kind.name === kindName || kind.follows?.kind === kindName) this.classifyRule(kind, id)
      yield 1
    }
  }

  /**
   * Computes this gateway's groups again, and moves the rules of each group that it joined or left.
   */
  *#regroup(): Work<void> {
    this.#areGroupsOutdated = false
    const old = this.#groups
    const groups = this.#ownGroups()
    if (old.size === groups.size && [...old].every(group => groups.has(group))) return

    this.#groups = groups
    // A rule may imply further rules, which are not stored and have no group. These move together
    // with the rule that implies them.
    for (const kind of this.#options.kinds) {
      for (const [id, { group }] of this.#allOf(kind)) {
        if (group !== undefined && old.has(group) !== groups.has(group)) this.classifyRule(kind, id)
        yield group === undefined ? 0.01 : 1
      }
    }
  }

  *#allOf(kind: RuleKind): Iterable<readonly [string, CommonFields]> {
    yield* this.here.active.all(kind)
    yield* this.elsewhere.active.all(kind)
  }

  /** Returns the names of the stored or staged groups that select this gateway's labels. */
  #ownGroups(): Set<string> {
    const { node, stored } = this.#options
    const labels = (node !== null && this.#effectiveRule(GATEWAY, node)?.labels) || {}
    const staged = [...this.#staged.keys()].filter(name => name.startsWith(`${GROUP.name}/`))
    const names = [...stored(GROUP).keys(), ...staged.map(name => splitName(name)[1])]
    return new Set(
      names.filter(name => {
        const group = this.#effectiveRule(GROUP, name)
        return group !== null && selects(group.select, labels)
      }),
    )
  }
}
