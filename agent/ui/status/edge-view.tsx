/** One edge, and its place in the tree. */
import type { ComponentChildren, JSX } from 'preact'
import { EDGES_PATH } from '../../src/sites/status/edge-words.ts'
import type { EdgeDetail } from '../../src/sites/status/fleet-types.ts'
import { TROUBLES } from '../../src/types/alerts.ts'
import { labelText } from '../../src/types/rules/groups.ts'
import { formatBytes, formatMs, formatTime, NONE } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { useJson } from '../lib/polling.ts'
import { Card, Heading, Notice, Progress, State } from '../parts/basics.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { EDGES_EVERY_MS, EdgeLinks, toneOf } from './edges.tsx'

type Fact = readonly [name: string, value: ComponentChildren]

const CHILDREN_MAX = 100
const COLUMNS: readonly Column<Fact>[] = [
  { title: 'Name', cell: ([name]) => name },
  { title: 'Value', kind: 'text', cell: ([, value]) => value },
]

export function EdgeView({ name }: { readonly name: string }): JSX.Element {
  const polled = useJson<EdgeDetail>(`${EDGES_PATH}/${encodeURIComponent(name)}`, EDGES_EVERY_MS)
  const edge = polled.data?.name === name ? polled.data : null
  const worst = edge?.findings[0]?.trouble
  return (
    <>
      <Heading
        title={name}
        parent={<a href={linkTo('fleet')}>Fleet</a>}
        tag={edge && <State tone={toneOf(worst)}>{worst ? TROUBLES[worst] : 'well'}</State>}
      />
      <Progress of={polled} />
      {edge?.findings.map(({ trouble, detail }) => (
        <Notice key={trouble} tone={toneOf(trouble)} title={detail} />
      ))}
      {edge?.conditions
        .filter(({ site, pool }) => site ?? pool)
        .map(({ detail }) => (
          <Notice key={detail} tone="bad" title={detail} />
        ))}
      {edge && (
        <div class="pair">
          <Card title="Place in the tree">
            <Table columns={COLUMNS} rows={placeOf(edge)} keyOf={([title]) => title} />
          </Card>
          <Card title="State">
            <Table columns={COLUMNS} rows={stateOf(edge)} keyOf={([title]) => title} />
          </Card>
        </div>
      )}
    </>
  )
}

function placeOf(edge: EdgeDetail): Fact[] {
  const {
    path: [voter, ...feeders],
    children,
    address,
  } = edge
  return [
    ['Voter', voter ?? 'none: it is not in the tree'],
    ['Through', feeders.length > 0 ? <EdgeLinks key="path" names={feeders} /> : NONE],
    ['Round trip to its parent', formatMs(edge.roundTripMs)],
    [
      'Feeds',
      children.length > 0 ? <EdgeLinks key="fed" names={children} max={CHILDREN_MAX} /> : 'nobody',
    ],
    ['Address for edges', address ?? 'none: it opens no port'],
    ['Labels', labelText(edge.labels) || NONE],
    ['Groups', edge.groups.join(', ') || NONE],
    ['Joined', formatTime(edge.joinedAt)],
  ]
}

function stateOf({ status, seenAt }: EdgeDetail): Fact[] {
  if (status === null)
    return [['Last seen', seenAt === null ? 'not known to this agent' : formatTime(seenAt)]]
  const { rules, disk } = status
  return [
    ['Version', status.version],
    ['Started', formatTime(status.startedAt)],
    ['Applied index', status.appliedIndex],
    ['Staleness', formatMs(status.stalenessMs)],
    ['nginx', status.nginx],
    ['Rules', rules ? `${rules.state}; index ${rules.inForce ?? 'none'} is active` : NONE],
    ['Compiler', rules?.compiler ?? NONE],
    ['Disk free', disk ? formatBytes(disk.freeBytes) : NONE],
  ]
}
