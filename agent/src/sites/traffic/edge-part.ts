/**
 * Sums up the traffic of many edges for `top` and the web page. Edges are connected to the members in a tree. A gateway's contribution to a traffic
 * query is called its part (part.ts). Each edge converts its part into an `EdgePart`, and each
 * parent in the tree merges those of its children. So the member that was asked gets one
 * `EdgePart`, whose size does not grow with the number of edges.
 *
 * A *row* has the counts of one site, pool, backend or gateway. Its field `of`, the *dimension*,
 * says which of these. `sums` is an array of counters (sums.ts), and
 * a *curve* has counts for each time step. A query with `by` asks for an *overview*, such as a
 * table of all sites. Any other query asks for the *detail* of one site, pool, backend, gateway or
 * group.
 */

import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'
import { addSums } from '../../lib/pure/sums.ts'
import type { MergedEdges } from '../../platform/gather/topic.ts'
import { groupByReason } from '../../types/gateways/progress-text.ts'
import { subjectOf } from '../model/health/backend.ts'
import { BREAKDOWNS, RANGES } from '../model/traffic/api-types.ts'
import { edgeProblems, edgeProblemsOf, mergeEdgeProblems } from '../model/traffic/problems.ts'
import { compareBusiestFirst, OTHER, RankingsSum, type Row, RowSum } from './last-week/types.ts'
import {
  type GatewayPart,
  gatewayRowOf,
  gatewayVerdict,
  missingDataReason,
  rowSchema,
} from './part.ts'
import type { Sums } from './sums.ts'
import type { Query } from './view.ts'
import { SUBJECT_FIELDS } from './view.ts'

/** The maximum number of edges that get a row of their own. */
const EDGE_ROWS_MAX = 50
/**
 * The maximum numbers of rows in an overview and in a detail. Each limit applies separately to sites, pools and
 * backends. A detail has rows of all three.
 */
const OVERVIEW_ROWS_MAX = 1_000
const DETAIL_ROWS_MAX = 500
/** The maximum number of gateway groups that get a row of their own. */
const GROUPS_MAX = 1_000
/** The maximum number of failing backends that are listed. */
const FAILING_MAX = 200
/** The maximum number of reasons in `lacks`, and of the edges that are named for each reason. */
const REASONS_MAX = 8
const NAMES_MAX = 5
/** The maximum number of points in a curve. */
const STEPS_MAX = 400
const TEXT_MAX = 2_000

const text = z.string().max(TEXT_MAX)
const count = z.number().min(0).max(Number.MAX_SAFE_INTEGER)
/**
 * The schema of an array of counters. It checks the array in one loop, because a part has up to a million numbers, and
 * a zod schema for each number would be too slow.
 */
const counts = z.custom<number[]>(
  value =>
    Array.isArray(value) &&
    value.length <= STEPS_MAX &&
    value.every(row => Number.isFinite(row) && row >= 0 && row <= Number.MAX_SAFE_INTEGER),
)
const row = rowSchema(text, counts)
const ranking = z.array(z.tuple([text, count])).max(100)
const unhealthyVerdict = z.object({
  health: z.enum(['failing', 'degraded', 'unknown', 'off']),
  cause: text,
})

const edgePart = z.object({
  /** How many seconds back the counts reach, on the edge that has counted longest. */
  age: count,
  curve: z.array(counts).max(STEPS_MAX),
  /** The rows of sites, pools and backends. */
  rows: z.array(row).max(3 * (DETAIL_ROWS_MAX + 1)),
  /**
   * The rows of single edges: first the unhealthy edges, then the busiest ones. The row `(other)`
   * sums up all remaining edges.
   */
  gateways: z.array(row.extend({ trouble: unhealthyVerdict.optional() })).max(EDGE_ROWS_MAX + 1),
  /** One row for each group of gateways, in the form of a gateway's row. */
  groups: z.array(row).max(GROUPS_MAX + 1),
  /** The rules that refused the most requests, and the busiest paths and client addresses. */
  notes: z.object({ refusals: ranking, paths: ranking, addresses: ranking }),
  /**
   * Each problem lists the first edges that have it in `nodes`, and counts the rest in `others`.
   */
  problems: edgeProblems,
  failingServers: z
    .array(z.object({ node: text, pool: text, address: text, cause: text }))
    .max(FAILING_MAX),
  /**
   * `down` lists the edges whose nginx is down, and `degraded` the edges that fail to serve some
   * site.
   */
  down: z.array(text),
  degraded: z.array(text),
  /**
   * The edges whose counts are incomplete, grouped by the reason `why`. `nodes` names the first few
   * edges, and `others` is the number of further ones.
   */
  lacks: z
    .array(z.object({ nodes: z.array(text).max(NAMES_MAX), others: count, why: text }))
    .max(REASONS_MAX),
})

export type EdgePart = Json<typeof edgePart>
type GatewayRow = EdgePart['gateways'][number]

const timedQuery = z.object({
  range: z.enum(RANGES),
  by: z.enum(BREAKDOWNS).optional(),
  ...SUBJECT_FIELDS,
  scopes: z.array(z.string()).nullable(),
  now: z.number(),
})

/**
 * A query with the time `now` at which it was made, in Unix milliseconds by the clock of the
 * querying member.
 */
export type TimedQuery = Query & { readonly now: number }

/**
 * Returns the *topic* for traffic: an object that tells platform/gather how to query the edges, and how to merge their
 * responses.
 * @param ownPart returns this edge's part, or null if the query is not about this edge
 */
export function edgeTrafficTopic(
  ownPart: (query: TimedQuery) => Promise<EdgePart | null>,
): MergedEdges<TimedQuery, EdgePart, EdgePart | null> {
  return {
    name: 'traffic',
    timeoutMs: 3_000,
    // `question` validates a query that has arrived, and `parse` the response of a child.
    question: json => timedQuery.parse(json),
    own: ownPart,
    parse: (json, names) => (json === null ? null : parseEdgePart(json, new Set(names))),
    merge: mergeEdgeParts,
    // The merged response is passed on as one value, which stands for all the edges in `names`.
    unpack: (value, names) => (value === null ? [] : [{ value, names }]),
  }
}

/**
 * Validates a child's response. A compromised edge must not speak for other edges, so the response
 * may name only the edges in `names`. Nor may it claim that more edges have a problem than there
 * are in `names`.
 */
function parseEdgePart(json: unknown, names: ReadonlySet<string>): EdgePart {
  const part = edgePart.parse(json)
  const { gateways, problems, failingServers, lacks, down, degraded } = part
  const named = [
    ...gateways.map(({ name }) => name).filter(name => name !== OTHER),
    ...[...problems, ...lacks].flatMap(({ nodes }) => nodes),
    ...failingServers.map(({ node }) => node),
    ...down,
    ...degraded,
  ]
  const mostEdges = Math.max(
    down.length + degraded.length,
    ...[...problems, ...lacks].map(({ nodes, others }) => nodes.length + others),
  )
  if (mostEdges > names.size || !named.every(node => names.has(node)))
    throw new Error('the report covers other edges than were asked')
  const isOfGateway = ({ of }: Row): boolean => of === 'gateway'
  if (![...gateways, ...part.groups].every(isOfGateway) || part.rows.some(isOfGateway))
    throw new Error("an edge's traffic report is malformed: it has a row in the wrong list")
  return part
}

/**
 * Converts the part of one edge into the form that its parent can merge.
 * @param groups the groups that the edge is in
 */
export function toEdgePart(part: GatewayPart, groups: readonly string[], query: Query): EdgePart {
  const { node, age, curve, rows, notes } = part
  const gatewayRow = gatewayRowOf(part)
  const { health, cause } = gatewayVerdict(part)
  // A reason may contain a number of seconds, which differs between edges. The number is removed,
  // so that these edges can be grouped under one reason.
  const why = missingDataReason(part)
    ?.replace(/of \d+ s$/, 'of some seconds')
    .slice(0, TEXT_MAX)
  const troubleField = health !== 'ok' && { trouble: { health, cause: cause.slice(0, TEXT_MAX) } }

  const single: EdgePart = {
    age: Math.max(0, age ?? 0),
    curve,
    rows,
    notes,
    gateways: gatewayRow === null ? [] : [{ ...gatewayRow, ...troubleField }],
    groups: gatewayRow === null ? [] : groups.map(group => ({ ...gatewayRow, name: group })),
    problems: edgeProblemsOf(node, part.problems),
    failingServers: part.failingServers.map(backend => ({ ...backend, node })),
    down: health === 'failing' ? [node] : [],
    degraded: health === 'degraded' ? [node] : [],
    lacks: why === undefined ? [] : [{ nodes: [node], others: 0, why }],
  }

  // Merging a single part applies the size limits to it.
  return mergeEdgeParts([single], query) ?? single
}

function mergeEdgeParts(all: readonly (EdgePart | null)[], { by }: Query): EdgePart | null {
  const parts = all.filter(part => part !== null)
  if (parts.length === 0) return null
  const curve: Sums[] = []
  const rows = new RowSum()
  const groups = new RowSum()
  const notes = new RankingsSum()
  for (const part of parts) {
    for (const [step, sums] of part.curve.entries()) curve[step] = addSums(curve[step] ?? [], sums)
    rows.addAll(part.rows)
    groups.addAll(part.groups)
    notes.add(part.notes)
  }

  // A failing backend is listed once, however many edges report it.
  const reported = parts.flatMap(part => part.failingServers)
  const failing = new Map(reported.map(each => [subjectOf(each.pool, each.address), each]))
  return {
    age: Math.max(...parts.map(({ age }) => age)),
    curve,
    rows: rows.busiest(by === undefined ? DETAIL_ROWS_MAX : OVERVIEW_ROWS_MAX),
    gateways: notableGateways(parts.flatMap(part => part.gateways)),
    groups: groups.busiest(GROUPS_MAX),
    notes: notes.top(),
    problems: mergeEdgeProblems(parts.map(part => part.problems)),
    failingServers: [...failing.values()].slice(0, FAILING_MAX),
    down: parts.flatMap(part => part.down),
    degraded: parts.flatMap(part => part.degraded),
    lacks: groupByReason(parts.flatMap(part => part.lacks))
      .slice(0, REASONS_MAX)
      .map(({ nodes, others = 0, why }) => ({
        nodes: nodes.toSorted().slice(0, NAMES_MAX),
        others: others + Math.max(0, nodes.length - NAMES_MAX),
        why,
      })),
  }
}

/** Keeps the rows of the unhealthiest and busiest edges, and sums up the rest as `(other)`. */
function notableGateways(rows: readonly GatewayRow[]): GatewayRow[] {
  const badness = ({ trouble }: GatewayRow): number =>
    ['degraded', 'failing'].indexOf(trouble?.health ?? '')
  const named = rows
    .filter(({ name }) => name !== OTHER)
    .sort((a, b) => badness(b) - badness(a) || compareBusiestFirst(a, b))
  const rest = [...named.slice(EDGE_ROWS_MAX), ...rows.filter(({ name }) => name === OTHER)]
  const other = new RowSum().addAll(rest.map(row => ({ ...row, name: OTHER })))
  return [...named.slice(0, EDGE_ROWS_MAX), ...other.sorted()]
}
