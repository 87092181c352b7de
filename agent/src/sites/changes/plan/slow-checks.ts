/**
 * Checks that rules are not too large (`RuleKind.slowSizeFault`). For a large site, this check may
 * take seconds. The leader runs writes one at a time, in a queue. rule-writer.ts calls this before
 * a write joins the queue, so that checking a large site does not delay a ban.
 */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { forEachInTurns } from '../../../lib/os/turns.ts'
import type { CommonFields, RuleChange } from '../../model/rules/api-types.ts'
import type { RuleKind } from '../../model/rules/kind.ts'
import type { StoredRules } from './change-plan.ts'
import type { RuleRights } from './rights.ts'
import { badRule, checkRawFields } from './validation.ts'

/**
 * Refuses rules that are too large or that fail `checkRawFields`. All other mistakes are left to
 * the later checks in change-plan.ts.
 * @param rights the author's rights, or null if they are unlimited
 * @throws BadRule
 */
export async function refuseLargeRules(
  changes: readonly RuleChange[],
  rules: StoredRules,
  rights: RuleRights | null,
): Promise<void> {
  for (const kind of rules.kinds.filter(({ slowSizeFault }) => slowSizeFault)) {
    const written = new Map<string, CommonFields>()
    const storedOf = (id: string) => rules.stored(kind).get(id)?.rule

    // Collect the new version of each rule of this kind that is valid and that the author may
    // write. `forEachInTurns` pauses now and then, so that the agent can serve other requests.
    await forEachInTurns(changes, change => {
      const id = change.kind === kind.name && kind.id.safeParse(change.id).data
      const rule = id && ruleAfter(kind, change, written.get(id) ?? storedOf(id))
      if (id && rule && (rights?.owns(kind, id, rule) ?? true)) written.set(id, rule)
    })

    for (const [id, rule] of written) {
      const fault = await kind.slowSizeFault?.(rule, id, storedOf(id))
      if (fault) throw badRule(kind, id, fault)
      await nextTurn()
    }
  }
}

/**
 * Returns the rule that a change produces. Returns undefined for a removal, and for a rule that
 * does not fit the kind's schema.
 * @throws BadRule if the change's fields fail `checkRawFields`, which runs before the schema
 */
function ruleAfter(
  kind: RuleKind,
  { id, rule, merge }: RuleChange,
  old: CommonFields | undefined,
): CommonFields | undefined {
  if (rule === null) return undefined
  // `checkRawFields` checks the user's raw input, for example that it does not have too many
  // values.
  checkRawFields(kind, id, rule)
  // With `merge`, the change's fields are laid over the old rule, and null removes a field.
  const fields = Object.entries({ ...(merge && old), ...rule }).filter(
    ([, value]) => value !== null,
  )
  return kind.schema.safeParse(Object.fromEntries(fields)).data
}
