/** The edges: their groups, the outliers, and a list to search. Nothing in a cluster without edges. */
import type { JSX } from 'preact'
import { EDGES_PATH, edgesSummary } from '../../src/sites/status/edge-words.ts'
import type { EdgeFleet, EdgeGroup } from '../../src/sites/status/fleet-types.ts'
import type { Trouble } from '../../src/types/alerts.ts'
import { TROUBLES } from '../../src/types/alerts.ts'
import type { Tone } from '../lib/condition.ts'
import { formatNumber, NONE } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { useJson } from '../lib/polling.ts'
import { Card, Progress, State } from '../parts/basics.tsx'
import { usePages } from '../parts/pages.tsx'
import { type Column, Table } from '../parts/table.tsx'

interface Row {
  readonly name: string
  readonly groups: string[]
  readonly troubles: Trouble[]
}

export const EDGES_EVERY_MS = 5_000
const PAGE_ROWS = 10
const LINKS_MAX = 8

export function toneOf(trouble: Trouble | undefined): Tone {
  if (trouble === undefined) return 'good'
  return ['behind', 'host', 'old-version'].includes(trouble) ? 'warn' : 'bad'
}

export function EdgeLinks({
  names,
  max = LINKS_MAX,
}: {
  readonly names: readonly string[]
  readonly max?: number
}): JSX.Element {
  return (
    <span class="row">
      {names.slice(0, max).map(edge => (
        <a key={edge} href={linkTo('fleet', { edge })}>
          {edge}
        </a>
      ))}
      {names.length > max && `and ${formatNumber(names.length - max)} more`}
    </span>
  )
}

const OF_OUTLIERS: readonly Column<EdgeFleet['outliers'][number]>[] = [
  {
    title: 'Trouble',
    cell: ({ trouble }) => <State tone={toneOf(trouble)}>{TROUBLES[trouble]}</State>,
  },
  { title: 'Count', kind: 'number', cell: ({ nodes }) => formatNumber(nodes.length) },
  { title: 'Edges', kind: 'text', cell: ({ nodes }) => <EdgeLinks names={nodes} /> },
  { title: 'Cause', kind: 'text', cell: ({ detail }) => detail },
]

const OF_GROUPS: readonly Column<EdgeGroup>[] = [
  {
    title: 'Group',
    kind: 'text',
    cell: ({ name }) =>
      name === null ? '(none)' : <a href={linkTo('fleet', { search: `group:${name}` })}>{name}</a>,
  },
  { title: 'Members', kind: 'number', cell: ({ members }) => formatNumber(members.length) },
  { title: 'Edges', kind: 'number', cell: ({ edges }) => formatNumber(edges.length) },
  { title: 'Off', kind: 'number', cell: ({ off }) => countIn(off) },
  { title: 'In trouble', kind: 'number', cell: ({ troubled }) => countIn(troubled) },
]

const OF_EDGES: readonly Column<Row>[] = [
  { title: 'Edge', kind: 'text', cell: ({ name }) => <EdgeLinks names={[name]} /> },
  {
    title: 'State',
    kind: 'text',
    cell: row => <State tone={toneOf(row.troubles[0])}>{stateOf(row)}</State>,
  },
  { title: 'Groups', kind: 'text', cell: ({ groups }) => groups.join(', ') || NONE },
]

function countIn(count: number): JSX.Element | string {
  return count === 0 ? '0' : <span class="tag warn">{formatNumber(count)}</span>
}

function stateOf({ troubles }: Row): string {
  return troubles.map(trouble => TROUBLES[trouble]).join(', ') || 'well'
}

/** The outliers first. */
function rowsOf({ groups, outliers }: EdgeFleet): Row[] {
  const rows = new Map<string, Row>()
  const rowOf = (name: string): Row => {
    const row = rows.get(name) ?? { name, groups: [], troubles: [] }
    rows.set(name, row)
    return row
  }
  for (const { trouble, nodes } of outliers)
    for (const name of nodes) rowOf(name).troubles.push(trouble)
  for (const { name: group, edges } of groups)
    for (const name of edges) rowOf(name).groups.push(...(group === null ? [] : [group]))
  return [...rows.values()]
}

export function Edges(): JSX.Element {
  const polled = useJson<EdgeFleet>(EDGES_PATH, EDGES_EVERY_MS)
  const { data: fleet } = polled
  const { shown, search, pager } = usePages('fleet', fleet ? rowsOf(fleet) : [], {
    size: PAGE_ROWS,
    textOf: row => [row.name, stateOf(row), ...row.groups.map(name => `group:${name}`)].join(' '),
    label: 'Search edges',
  })
  if (fleet === null) return <Progress of={polled} />
  return (
    <>
      <Progress of={polled} />
      <Card title="Edges" aside={<span class="muted">{edgesSummary(fleet)}</span>}>
        {fleet.outliers.length > 0 && (
          <Table
            columns={OF_OUTLIERS}
            rows={fleet.outliers}
            keyOf={({ trouble, detail }) => trouble + detail}
          />
        )}
      </Card>
      {fleet.failure === '' && (
        <div class="pair">
          <Card title="Edges by group">
            <Table columns={OF_GROUPS} rows={fleet.groups} keyOf={({ name }) => name ?? ''} />
          </Card>
          <Card title="All edges" tools={search}>
            <Table columns={OF_EDGES} rows={shown} keyOf={({ name }) => name} />
            {pager}
          </Card>
        </div>
      )}
    </>
  )
}
