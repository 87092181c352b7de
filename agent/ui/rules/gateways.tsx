/** Which rules each gateway has applied, and which it has compiled. */
import type { JSX } from 'preact'
import type { RulesState } from '../../src/sites/model/gateways/report.ts'
import { isWorthShowing, notesOf } from '../../src/sites/model/gateways/state.ts'
import type { FleetMember } from '../../src/sites/status/fleet-types.ts'
import type { GatewayReport } from '../../src/types/gateways/rules-status.ts'
import type { Tone } from '../lib/condition.ts'
import { fleetNow } from '../lib/connection.ts'
import { NONE } from '../lib/format.ts'
import { useStore } from '../lib/store.ts'
import { Card, State } from '../parts/basics.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { FIGURES } from '../status/figures.ts'

const TONES: Readonly<Record<string, Tone>> = {
  none: 'idle',
  stored: 'idle',
  compiled: 'good',
  live: 'good',
  changing: 'warn',
  behind: 'bad',
} satisfies Record<RulesState, Tone>

function indexColumn(title: string, field: 'latest' | 'inForce' | 'compiled'): Column<FleetMember> {
  return { title, kind: 'number', cell: ({ status }) => status?.rules?.[field] ?? NONE }
}

const COLUMNS: readonly Column<FleetMember>[] = [
  { title: 'Gateway', cell: ({ id }) => id },
  { title: 'Rules', cell: stateOf },
  indexColumn('Newest index', 'latest'),
  indexColumn(FIGURES.inForce, 'inForce'),
  indexColumn(FIGURES.compiled, 'compiled'),
  { title: 'Reload', cell: ({ status }) => (status?.rules?.hasNginx ? status.rules.reload : NONE) },
  { title: 'Notes', kind: 'text', cell: ({ status }) => notesIn(status?.rules ?? null) },
]

function stateOf({ status }: FleetMember): JSX.Element {
  if (status === null) return <State tone="bad">no response</State>
  const state = status.rules?.state ?? 'unknown'
  return <State tone={TONES[state] ?? 'idle'}>{state}</State>
}

function notesIn(rules: GatewayReport | null): JSX.Element[] | string {
  const notes = rules === null ? [] : notesOf(rules)
  return notes.length === 0 ? NONE : notes.map(note => <div key={note}>{note}</div>)
}

/** Nothing in a cluster without rules. */
export function Gateways(): JSX.Element | null {
  const members = useStore(fleetNow)?.members.filter(({ withoutNginx }) => !withoutNginx) ?? []
  if (!members.some(({ status }) => isWorthShowing(status?.rules))) return null
  return (
    <Card title="Gateways">
      <Table columns={COLUMNS} rows={members} keyOf={({ id }) => id} />
      <p class="footnote">
        With shared memory a change is active at once. It becomes static configuration, and costs
        less, after the next reload. <code>raft-nginx rules compile</code> reloads now.
      </p>
    </Card>
  )
}

/** For a dialog that changes rules. */
export function ReloadNote(): JSX.Element | null {
  const late = (useStore(fleetNow)?.members ?? []).filter(
    ({ status }) => status?.rules?.isExpected && !status.rules.hasMemory,
  )
  if (late.length === 0) return null
  return <p>Without shared memory it takes a reload: {late.map(({ id }) => id).join(', ')}.</p>
}
