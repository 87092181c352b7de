/**
 * Formats the edges for the terminal. `edgeSummaryLines` is the section about all edges in
 * `raft-nginx status`, and `edgeDetailLines` is the output of `raft-nginx status EDGE`.
 */

import { formatTable } from '../../../cli/context.ts'
import { firstLines, namesText, thousands } from '../../../lib/pure/format.ts'
import { TROUBLES } from '../../../types/alerts.ts'
import { labelText } from '../../../types/rules/groups.ts'
import { edgesSummary } from '../edge-words.ts'
import type { EdgeDetail, EdgeFleet } from '../fleet-types.ts'

const GROUPS_MAX = 30
const CHILDREN_MAX = 40

/** Returns a summary, a table of the groups, and the "outliers": the edges that have a problem. */
export function edgeSummaryLines(fleet: EdgeFleet): string[] {
  const { groups, outliers } = fleet

  // The table shows at most `GROUPS_MAX` groups. If there are more, the groups with the most edges
  // that are off or in trouble come first.
  const isCut = groups.length > GROUPS_MAX
  const rows = groups
    .toSorted((a, b) => (isCut ? b.off + b.troubled - a.off - a.troubled : 0))
    .map(({ name, members, edges, off, troubled }) => [
      name ?? '(none)',
      ...[members.length, edges.length, off, troubled].map(thousands),
    ])
  const table = formatTable([['group', 'members', 'edges', 'off', 'in-trouble'], ...rows])

  const exampleEdge = outliers[0]?.nodes[0]
  return [
    edgesSummary(fleet),
    ...(groups.some(({ name }) => name) ? firstLines(table.split('\n'), GROUPS_MAX + 1) : []),
    ...outliers.flatMap(({ trouble, detail, nodes }) => [
      `${TROUBLES[trouble]}: ${namesText(nodes)}`,
      `  ${detail}`,
    ]),
    ...(exampleEdge
      ? [`"raft-nginx status ${exampleEdge}" shows one edge, and --json all names`]
      : []),
  ]
}

export function edgeDetailLines(edge: EdgeDetail): string[] {
  // `path` has the nodes from a voter down to the edge's parent. `findings` are the edge's
  // troubles.
  const { name, labels, groups, address, path, roundTripMs, children, status, findings } = edge
  const pathText = `${[...path, name].join(' > ')}; ${Math.round(roundTripMs ?? 0)} ms to its parent`
  const childrenText = children.length > 0 ? namesText(children, 0, CHILDREN_MAX) : 'nobody'
  const rows = [
    ['edge', name],
    ['state', findings.map(({ trouble }) => TROUBLES[trouble]).join(', ') || 'well'],
    ['labels', labelText(labels) || '-'],
    ['groups', groups.join(' ') || '-'],
    ['path', path.length > 0 ? pathText : 'not in the tree'],
    ['feeds', address === null ? 'nobody; it opens no port' : `${childrenText}; at ${address}`],
    ['joined', new Date(edge.joinedAt).toISOString()],
    ...(status ? stateRows(status) : [['last seen', seenText(edge.seenAt)]]),
  ]

  // `conditions` are the alerts that apply to the edge. Those about a site or pool are listed too.
  const siteProblems = edge.conditions.filter(({ site, pool }) => site ?? pool)
  const problems = [...findings, ...siteProblems].map(({ detail }) => `problem: ${detail}`)
  return [...formatTable(rows).split('\n'), ...firstLines(problems)]
}

function seenText(seenAt: number | null): string {
  return seenAt === null ? 'not known to this agent' : new Date(seenAt).toISOString()
}

function stateRows(status: NonNullable<EdgeDetail['status']>): string[][] {
  // `structure` is the state of config sync. `rules.inForce` is the log index of the active rules.
  const { version, appliedIndex, stalenessMs, nginx, rules, structure } = status
  const age = stalenessMs === null ? 'of unknown age' : `at most ${Math.ceil(stalenessMs)} ms old`
  const indexes = rules && `newest ${rules.latest ?? '-'}, active ${rules.inForce ?? '-'}`
  return [
    ['version', version],
    ['data', `index ${appliedIndex}, ${age}`],
    ['nginx', nginx],
    ...(rules ? [['rules', `${rules.state}; ${indexes}; compiler ${rules.compiler}`]] : []),
    ...(structure ? [['config-sync', structure.state]] : []),
  ]
}
