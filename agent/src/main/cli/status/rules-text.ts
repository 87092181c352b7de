/**
 * Formats the table of `raft-nginx status` that shows how current the rules are on each gateway.
 * The columns `newest`, `active` and `compiled` are log indexes: of the last change of rules, of
 * the rules that nginx applies, and of the rules in nginx's files.
 */

import { formatTable } from '../../../cli/context.ts'
import { isWorthShowing, remarksOf } from '../../../sites/model/gateways/state.ts'
import type { GatewayReport } from '../../../types/gateways/rules-status.ts'
import { labelText } from '../../../types/rules/groups.ts'

interface Member {
  readonly id: string
  /** The status, or null if the member does not respond. */
  readonly status: { readonly rules?: GatewayReport | null } | null
}

const HEADER = ['gateway', 'rules', 'newest', 'active', 'compiled', 'reload']

/** Returns the table of gateways and notes on it, or no lines if there is nothing to show. */
export function rulesText(members: readonly Member[]): string[] {
  const hasLabels = members.some(({ status }) => status?.rules?.labels)
  // A report is worth showing if the gateway has rules or a problem.
  if (!hasLabels && !members.some(({ status }) => isWorthShowing(status?.rules))) return []
  const header = hasLabels ? [...HEADER, 'groups', 'labels'] : HEADER
  return [...formatTable([header, ...members.map(rowOf)]).split('\n'), ...noteLines(members)]
}

/**
 * Returns each note once, with the members that have it. A note is only a remark: problems.ts lists
 * the real problems.
 */
function noteLines(members: readonly Member[]): string[] {
  const idsByNote = new Map<string, string[]>()
  for (const { id, status } of members) {
    const notes = status?.rules ? remarksOf(status.rules) : []
    for (const note of notes) idsByNote.set(note, [...(idsByNote.get(note) ?? []), id])
  }
  return [...idsByNote].map(([note, ids]) => `${ids.join(', ')}: ${note}`)
}

function rowOf({ id, status }: Member): string[] {
  if (status === null) return [id, 'silent']
  if (!status.rules) return [id, 'unknown']
  // `latest` and `inForce` are the columns `newest` and `active`. `reload` is the setting
  // `rules.reload`: `auto` or `manual`.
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
