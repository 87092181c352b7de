/**
 * A site can be closed by its own option `maintenance`, by a maintenance rule for one of its names,
 * and by the rule for all hosts. When a change ends one of these, this guard names the others.
 */
import {
  findingSubject,
  type Guard,
  type GuardContext,
  type Observation,
  type RuleDiff,
} from '../../changes/guards/guard.ts'
import { isEnforced } from '../../model/health/closed.ts'
import type { RuleKind } from '../../model/rules/kind.ts'
import { namesOf } from '../../model/sites/parts.ts'
import type { Site } from '../../model/sites/site.ts'
import { SITE } from '../kind.ts'

const REASON = 'STILL_CLOSED'
/** This stand-in is enough to read the rules of the kind, which belongs to another feature. */
const MAINTENANCE = { name: 'maintenance' } as RuleKind

export const STILL_CLOSED_GUARD: Guard = {
  reasons: { [REASON]: 'inform' },
  concerns: endsMaintenance,
  check: (changes, context) =>
    changes.flatMap(change =>
      remainingCauses(change, context).map(cause => ({
        ...cause,
        reason: REASON,
        subjects: [findingSubject(change)],
      })),
    ),
}

function endsMaintenance({ kind, before, after }: RuleDiff): boolean {
  if (kind === MAINTENANCE.name)
    return isEnforced(before ?? undefined) && !isEnforced(after ?? undefined)
  if (kind !== SITE.name || before === null || after === null) return false
  return Boolean((before as Site).maintenance?.on) && !(after as Site).maintenance?.on
}

function remainingCauses(
  { kind, id, after }: RuleDiff,
  context: GuardContext,
): Pick<Observation, 'message' | 'remedy'>[] {
  const hosts = kind === SITE.name ? namesOf(id, after as Site) : [id]
  const rules = [...context.rules.all(MAINTENANCE)]
    .filter(
      ([host, rule]) => isEnforced(rule) && (host === '*' || id === '*' || hosts.includes(host)),
    )
    .map(([host]) => ({
      message: `the maintenance rule for ${host === '*' ? 'all hosts' : host} still holds, so visitors get 503`,
      remedy: `to end it, run: raft-nginx maintenance remove '${host}'`,
    }))
  const sites = [...context.rules.all(SITE)]
    .filter(
      ([name, site]) => site.maintenance?.on && (id === '*' || namesOf(name, site).includes(id)),
    )
    .map(([name]) => ({
      message: `the site ${name} is still in maintenance, so visitors get 503`,
      remedy: `to end it, run: raft-nginx site set '${name}' --maintenance off`,
    }))
  return [...rules, ...sites]
}
