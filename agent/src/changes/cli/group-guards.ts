/** One id has one rule, whatever its group. These checks keep an operator from changing its reach by a slip. */
import { firstLines } from '../../cli/changes.ts'
import { failure } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { type FleetRules, GATEWAYS_PATH, WITH_EDGES_PATH } from '../../model/gateways/report.ts'
import type { RuleChange } from '../../model/rules/api-types.ts'
import { ALL_GATEWAYS } from '../../model/rules/groups.ts'
import type { Planned } from './change-text.ts'

/** A member that hangs delays the command by this time. */
const MEMBERS_MS = 400

/** A ban must not fail, so one without `--group` is for all gateways. @throws CommandError */
export function refuseWidening(changes: readonly RuleChange[], planned: readonly Planned[]): void {
  if (changes.some(({ rule }) => rule !== null && 'group' in rule)) return
  const widened = planned.find(
    ({ kind, before, after }) => kind !== 'deny' && before?.group && after && !after.group,
  )
  if (widened === undefined) return
  const { kind, id, before } = widened
  throw failure(
    `nothing was changed: the ${kind} ${id} is limited to the group ${before?.group}. Add --group ${before?.group} to keep that, or --group ${ALL_GATEWAYS}`,
  )
}

/** About gateways that lose a rule, and about groups without a gateway. */
export async function groupWarnings(
  context: Context,
  planned: readonly Planned[],
): Promise<string[]> {
  const groups = new Set(planned.flatMap(({ after }) => after?.group ?? []))
  if (groups.size === 0) return []
  const moved = planned.flatMap(({ kind, id, before, after }) =>
    before && after?.group && before.group !== after.group
      ? `the ${kind} ${id} was for ${before.group ? `the group ${before.group}` : 'all gateways'}; those outside ${after.group} lose it`
      : [],
  )
  const fleet = await context.client
    .with({ timeoutMs: MEMBERS_MS })
    .get<FleetRules>(GATEWAYS_PATH)
    .catch(() => null)
  const withoutMember = [...groups].filter(group =>
    fleet?.gateways.every(member => !member.groups?.includes(group)),
  )
  const empty =
    fleet?.hasEdges && withoutMember.length > 0
      ? await withoutEdges(context, withoutMember).catch(() => [])
      : withoutMember
  return [
    ...firstLines(moved),
    ...empty.map(group => `no gateway is in the group ${group}; see "raft-nginx group list"`),
  ]
}

async function withoutEdges({ client }: Context, groups: readonly string[]): Promise<string[]> {
  const { edges = [] } = await client.get<FleetRules>(WITH_EDGES_PATH)
  return groups.filter(group => edges.every(each => !each.groups?.includes(group)))
}
