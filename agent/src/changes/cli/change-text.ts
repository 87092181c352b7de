/** Describes changes of rules in words, for a command's output. */
import { countOf, did, differences, firstLines, LINES_MAX } from '../../cli/changes.ts'
import type { Context } from '../../cli/context.ts'
import type { CommonFields, PlannedChange, RulesChanged } from '../../model/rules/api-types.ts'
import { kindNamed } from '../plan/validation.ts'

/**
 * Returns a command's own line for a changed rule. Null selects the usual line, and an empty string
 * prints none.
 */
export type Wording = (change: PlannedChange) => string | null

interface Outcome {
  readonly planned: readonly PlannedChange[]
  readonly counts: RulesChanged
  readonly notes: readonly string[]
  readonly wording: Wording | undefined
}

/** These fields are internal or are shown as the mode, so they are not listed. */
const UNSHOWN = ['serial', 'previous', 'salt', 'off', 'dryRun', 'applied']

export function modeOf({ off, dryRun }: CommonFields): string {
  return off ? 'off' : dryRun ? 'count-only' : 'on'
}

/**
 * Returns a line for each rule. For many rules, it returns only the first changes and the totals.
 */
export function summaryOf(
  context: Context,
  { planned, counts, notes, wording }: Outcome,
): string[] {
  const changed = planned.filter(change => change.action !== 'none')
  const isLong = planned.length > LINES_MAX
  const lineOf = (change: PlannedChange): string => {
    const own = wording?.(change) ?? null
    const isUsual = own === null || (own !== '' && change.action === 'none')
    return isUsual ? usualLine(context, change) : own
  }
  const shown = isLong ? changed.slice(0, LINES_MAX) : planned
  const lines = [
    ...shown.map(lineOf).filter(line => line !== ''),
    ...(isLong && changed.length > LINES_MAX ? [`and ${changed.length - LINES_MAX} more`] : []),
    ...(isLong ? [totalsOf(context, planned)] : []),
    ...firstLines(notes),
  ]
  const { written, removed, unchanged } = counts
  // The counts differ if another client wrote after the command made its own plan, or if a staged
  // rule was removed.
  if (written + removed !== changed.length) {
    lines.push(`the leader counts ${written} written, ${removed} removed, ${unchanged} unchanged`)
  }
  return lines.length > 0 ? lines : ['unchanged: no rule needs a change']
}

function totalsOf(context: Context, planned: readonly PlannedChange[]): string {
  const count = (action: string): number => planned.filter(each => each.action === action).length
  const parts = (['add', 'change', 'remove'] as const)
    .filter(action => count(action) > 0)
    .map(action => `${did(context, action)} ${countOf(count(action), 'rule')}`)
  if (parts.length === 0) return `unchanged: ${countOf(planned.length, 'rule')}`
  return `${parts.join(', ')}${count('none') > 0 ? `; ${count('none')} unchanged` : ''}`
}

export function usualLine(context: Context, change: PlannedChange): string {
  const { kind, id, action, before, after } = change
  const rule = after ?? before
  if (action === 'none') return `unchanged: ${rule ? '' : 'there is no '}${kind} ${id}`
  const start = `${did(context, action)} ${kind} ${id}`
  if (rule === null) return `${start}, which was invalid`
  const summary = (fields: CommonFields): string =>
    kindNamed(context.ruleKinds, kind).summary(fields, id)
  if (before === null || after === null) {
    const mode = modeOf(rule)
    const until = after?.expires && `until ${timeText(after.expires)}`
    return `${start}: ${[summary(rule), mode !== 'on' && mode, rule.group && `in the group ${rule.group}`, until].filter(Boolean).join(', ')}`
  }
  // A list of objects, such as the servers of a pool, reads best as the kind sums it up.
  const old = fieldTexts(before)
  const now = fieldTexts(after)
  const parts = differences(old, now)
  const plain = parts.filter(part => !/^\S+ \[\{/.test(part))
  const isSummed = plain.length < parts.length && summary(before) !== summary(after)
  const shown = isSummed ? [`${summary(before)} → ${summary(after)}`, ...plain] : parts
  return shown.length === 0 ? start : `${start}: ${shown.join(', ')}`
}

/** Returns the fields of a rule as strings. Nested fields get names such as `check.path`. */
export function fieldTexts(rule: CommonFields): Record<string, string> {
  const fields = Object.entries({ ...rule, expires: rule.expires && timeText(rule.expires) })
  const shown = fields.filter(([name]) => !UNSHOWN.includes(name))
  return { mode: modeOf(rule), ...Object.fromEntries(shown.flatMap(textsOf)) }
}

function textsOf([name, value]: [string, unknown]): [string, string][] {
  if (value === undefined || value === null) return []
  if (typeof value !== 'object') return [[name, String(value)]]
  if (!Array.isArray(value)) {
    return Object.entries(value).flatMap(([inner, each]) => textsOf([`${name}.${inner}`, each]))
  }
  if (value.some(each => typeof each === 'object')) return [[name, JSON.stringify(value)]]
  return value.length === 0 ? [] : [[name, value.join(' ')]]
}

function timeText(time: string): string {
  return time.replace(/\.\d+/, '')
}
