/** The labels of the gateways, and the groups that they make. Nothing in a cluster without any. */
import type { JSX } from 'preact'
import type { ListedRule, RuleList } from '../../src/sites/model/rules/api-types.ts'
import type { FleetMember } from '../../src/sites/status/fleet-types.ts'
import { GROUP_KIND, type Labels, labelText } from '../../src/types/rules/groups.ts'
import { fleetNow } from '../lib/connection.ts'
import { NONE } from '../lib/format.ts'
import { useJson } from '../lib/polling.ts'
import { useStore } from '../lib/store.ts'
import { Card, State } from '../parts/basics.tsx'
import { type Column, Table } from '../parts/table.tsx'

const EVERY_MS = 5_000

const OF_GATEWAYS: readonly Column<FleetMember>[] = [
  { title: 'Gateway', kind: 'text', cell: ({ id }) => id },
  { title: 'Labels', kind: 'text', cell: ({ labels = {} }) => labelText(labels) || NONE },
  { title: 'Groups', kind: 'text', cell: ({ groups = [] }) => groups.join(', ') || NONE },
]

export function Groups(): JSX.Element | null {
  const { members = [], edges } = useStore(fleetNow) ?? {}
  const groups = useJson<RuleList>(`/v1/rules?kind=${GROUP_KIND}`, EVERY_MS).data?.rules ?? []
  if (groups.length === 0 && members.every(({ labels }) => !labels)) return null
  const ofGroups: Column<ListedRule>[] = [
    { title: 'Group', kind: 'text', cell: ({ id }) => id },
    { title: 'Selects', kind: 'text', cell: ({ rule: { select } }) => labelText(select as Labels) },
    {
      title: edges ? 'Members' : 'Gateways',
      kind: 'text',
      cell: ({ id }) =>
        members.flatMap(member => (member.groups?.includes(id) ? member.id : [])).join(', ') ||
        (edges ? NONE : <State tone="warn">none</State>),
    },
  ]
  return (
    <div class="pair">
      <Card title="Labels">
        <Table
          columns={OF_GATEWAYS}
          rows={members.filter(({ withoutNginx }) => !withoutNginx)}
          keyOf={({ id }) => id}
        />
      </Card>
      <Card title="Groups">
        {groups.length > 0 ? (
          <Table columns={ofGroups} rows={groups} keyOf={({ id }) => id} />
        ) : (
          <p class="footnote">No groups yet.</p>
        )}
      </Card>
    </div>
  )
}
