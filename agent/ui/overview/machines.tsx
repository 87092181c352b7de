/** The deployed state machines. Nothing in a cluster without any. */
import type { JSX } from 'preact'
import { namesText } from '../../src/shared/model/gateways/progress-text.ts'
import type { MachineList } from '../../src/shared/model/machines.ts'
import { formatBytes, formatNumber, formatTime } from '../lib/format.ts'
import { useJson } from '../lib/polling.ts'
import { Card, State } from '../parts/basics.tsx'
import { type Column, Table } from '../parts/table.tsx'

type Listed = MachineList['machines'][number]

const EVERY_MS = 5_000

const COLUMNS: readonly Column<Listed>[] = [
  {
    title: 'Name',
    kind: 'text',
    // The list of problems, above, has the cause.
    cell: ({ name, problems }) => (
      <State tone={problems.length > 0 ? 'warn' : 'good'}>{name}</State>
    ),
  },
  { title: 'Version', kind: 'number', cell: ({ version }) => version },
  {
    title: 'Deployed',
    kind: 'text',
    cell: ({ deployedAt, file }) => `${formatTime(deployedAt)}, from ${file}`,
  },
  { title: 'Commands/s', kind: 'number', cell: each => formatNumber(each.commandsPerSecond) },
  { title: 'Errors', kind: 'number', cell: ({ errorCount }) => formatNumber(errorCount) },
  {
    title: 'Size',
    kind: 'number',
    cell: each => `${formatBytes(each.stateBytes)} of ${formatBytes(each.stateBytesMax)}`,
  },
]

export function Machines(): JSX.Element | null {
  const machines = useJson<MachineList>('/v1/cluster/machines', EVERY_MS).data?.machines ?? []
  if (machines.length === 0) return null
  return (
    <Card title="State machines">
      <Table columns={COLUMNS} rows={machines} keyOf={({ name }) => name} />
      {machines.map(machine => (
        <LastErrors key={machine.name} {...machine} />
      ))}
    </Card>
  )
}

/** The agent sends them only to admins. */
function LastErrors({ name, errors }: Listed): JSX.Element | null {
  if (errors.length === 0) return null
  return (
    <details class="footnote">
      <summary>The last errors of {name}</summary>
      {errors.toReversed().map(({ time, nodes, count, part, at, message }) => (
        <p key={`${part} ${at} ${message}`}>
          {formatTime(time)} on {namesText(nodes)}
          {count > 1 && `, ${formatNumber(count)} times`}: {part}
          {at && ` at ${at}`}: <code>{message}</code>
        </p>
      ))}
    </details>
  )
}
