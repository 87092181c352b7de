/** `client.rules` */

import type { Replies, RuleInputs, StoredRules } from './api-types.ts'
import { type Call, checkName, type OperationOptions } from './operations.ts'

export type RuleKind = keyof StoredRules
/** The fields that a rule of this kind is given. */
export type RuleInput<Kind extends RuleKind> = RuleInputs[Kind]
export type RulesChanged = Replies['POST /v1/rules']

type Listed = Replies['GET /v1/rules']['rules'][number]

/** A stored rule. `kind` tells the type of `rule`. */
export type Rule<Kind extends RuleKind = RuleKind> = Kind extends RuleKind
  ? Omit<Listed, 'kind' | 'rule'> & { readonly kind: Kind; readonly rule: StoredRules[Kind] }
  : never

/** null removes a field. */
export type RulePatch<Kind extends RuleKind> = {
  readonly [Field in keyof RuleInputs[Kind]]?: RuleInputs[Kind][Field] | null
}

export type RuleChange<Kind extends RuleKind = RuleKind> = Kind extends RuleKind
  ? { readonly kind: Kind; readonly id: string; readonly index?: number | undefined } & (
      | { readonly rule: RuleInputs[Kind] | null; readonly merge?: false }
      | { readonly rule: RulePatch<Kind>; readonly merge: true }
    )
  : never

export interface ChangeOptions extends OperationOptions {
  /** Checks and counts, but writes nothing. */
  readonly preview?: boolean | undefined
}

export interface RuleOptions extends ChangeOptions {
  /** The write fails with `CONFLICT` unless the rule has this index. 0: it must not exist. */
  readonly index?: number | undefined
}

const PAGE_RULES = 10_000

export class Rules {
  readonly #call: Call

  constructor(call: Call) {
    this.#call = call
  }

  /** All rules of one kind, or of all. */
  async list<Kind extends RuleKind = RuleKind>(
    { kind, search }: { readonly kind?: Kind; readonly search?: string } = {},
    options: OperationOptions = {},
  ): Promise<Rule<Kind>[]> {
    const rules: Listed[] = []
    for (;;) {
      const query = { kind, search, offset: rules.length, limit: PAGE_RULES }
      const page = await this.#call('GET /v1/rules', { query }, options)
      rules.push(...page.rules)
      if (page.rules.length === 0 || rules.length >= page.total) return rules as Rule<Kind>[]
    }
  }

  async get<Kind extends RuleKind>(
    kind: Kind,
    id: string,
    options: OperationOptions = {},
  ): Promise<Rule<Kind> | null> {
    const query = { kind: checkName(kind), id: checkName(id) }
    const { rules } = await this.#call('GET /v1/rules', { query }, options)
    return (rules[0] as Rule<Kind> | undefined) ?? null
  }

  /** Adds or replaces a rule. */
  set<Kind extends RuleKind>(
    kind: Kind,
    id: string,
    rule: RuleInput<Kind>,
    options: RuleOptions = {},
  ): Promise<RulesChanged> {
    return this.change([{ kind, id, rule, index: options.index } as RuleChange], options)
  }

  remove(kind: RuleKind, id: string, options: RuleOptions = {}): Promise<RulesChanged> {
    return this.change([{ kind, id, rule: null, index: options.index } as RuleChange], options)
  }

  /** Makes all changes or none; up to 1,000. */
  change(changes: readonly RuleChange[], options: ChangeOptions = {}): Promise<RulesChanged> {
    const route = options.preview ? 'POST /v1/rules/preview' : 'POST /v1/rules'
    return this.#call(route, { json: { changes } }, options)
  }
}
