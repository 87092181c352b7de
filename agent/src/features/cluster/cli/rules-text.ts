/** The part of `status` about rules. A cluster without rules has none. */

import { formatTable } from '../../../cli/context.ts'
import { conditionsOf } from '../../../model/gateways/older-agents.ts'
import { isReason } from '../../../model/gateways/reasons.ts'
import type { GatewayReport } from '../../../model/gateways/report.ts'
import { isWorthShowing, notesOf } from '../../../model/gateways/state.ts'
import { labelText } from '../../../model/rules/groups.ts'

interface Member {
  readonly id: string
  /** null: the member does not answer */
  readonly status: { readonly rules?: GatewayReport | null } | null
}

const PROBLEM = 'problem: '
const HEADER = ['gateway', 'rules', 'newest', 'active', 'compiled', 'reload']

/** A table, and notes on it. */
export function rulesText(members: readonly Member[]): string[] {
  const hasLabels = members.some(({ status }) => status?.rules?.labels)
  if (!hasLabels && !members.some(({ status }) => isWorthShowing(status?.rules))) return []
  const header = hasLabels ? [...HEADER, 'groups', 'labels'] : HEADER
  const notes = noteLines(members, (note, ids) =>
    note.startsWith(PROBLEM) ? [] : `${ids}: ${note}`,
  )
  return [formatTable([header, ...members.map(rowOf)]), ...notes]
}

/** For the top of `status`: why gateways do not apply the rules. */
export function ruleProblemLines(members: readonly Member[]): string[] {
  return noteLines(members, (note, ids) =>
    note.startsWith(PROBLEM) ? `${PROBLEM}${ids}: ${note.slice(PROBLEM.length)}` : [],
  )
}

/** For `problems` of `--json`. The text has them from `ruleProblemLines`. */
export function blockedReloads(
  members: readonly Member[],
): Record<'name' | 'risk' | 'remedy', string>[] {
  return members.flatMap(({ id, status }) =>
    (status?.rules ? conditionsOf(status.rules) : [])
      .filter(each => isReason(each, 'reload-blocked'))
      .map(({ message }) => ({
        name: 'RaftNginxRulesNotCompiled',
        risk: `${id} does not reload nginx`,
        remedy: message,
      })),
  )
}

/** Each note once, with the members that have it. */
function noteLines(
  members: readonly Member[],
  lineOf: (note: string, ids: string) => string | [],
): string[] {
  const idsByNote = new Map<string, string[]>()
  for (const { id, status } of members) {
    for (const note of status?.rules ? notesOf(status.rules) : [])
      idsByNote.set(note, [...(idsByNote.get(note) ?? []), id])
  }
  return [...idsByNote].flatMap(([note, ids]) => lineOf(note, ids.join(', ')))
}

function rowOf({ id, status }: Member): string[] {
  if (status === null) return [id, 'silent']
  if (!status.rules) return [id, 'unknown']
  const { state, latest, inForce, compiled, reload, hasNginx, labels, groups = [] } = status.rules
  const indexes = [latest, inForce, compiled].map(index => String(index ?? '-'))
  return [
    id,
    state,
    ...indexes,
    hasNginx ? reload : '-',
    ...(labels ? [groups.join(' ') || '-', labelText(labels)] : []),
  ]
}
