/** All deployed state machines. With `?name=` it shows one, and `?tab=` chooses its overview, logs, tables or SQL. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { MachineList } from '../../src/types/machines.ts'
import { getJson } from '../lib/api.ts'
import { commandLine, formatNumber, formatTime, NONE, plural } from '../lib/format.ts'
import { linkTo, place } from '../lib/location.ts'
import { usePolled } from '../lib/polling.ts'
import { useRights } from '../lib/rights.ts'
import { useStore } from '../lib/store.ts'
import { Empty, Heading, Health, Progress } from '../parts/basics.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { Logs } from './logs.tsx'
import { conditionOf, Overview, sizeOf } from './overview.tsx'
import type { Machine } from './requests.ts'
import { Sql } from './sql.tsx'
import { quoteName } from './table-reader.ts'
import { Tables } from './tables.tsx'

const TABS = { '': 'Overview', logs: 'Logs', tables: 'Tables', sql: 'SQL' }

function columnsOf(silent: readonly string[]): Column<Machine>[] {
  return [
    {
      title: 'Name',
      kind: 'text',
      cell: ({ name }) => (
        <>
          <a href={linkTo('machines', { name })}>{name}</a>
          <small>/fsm/{name}/</small>
        </>
      ),
    },
    {
      title: 'Health',
      kind: 'text',
      cell: each => <Health of={conditionOf(each, silent)} isClipped />,
    },
    { title: 'Version', kind: 'number', cell: ({ version }) => version },
    { title: 'Deployed', cell: ({ deployedAt }) => formatTime(deployedAt) },
    { title: 'Commands/s', kind: 'number', cell: each => formatNumber(each.commandsPerSecond) },
    {
      title: 'Last error',
      cell: ({ lastErrorAt }) => (lastErrorAt ? formatTime(lastErrorAt) : NONE),
    },
    { title: 'Size', kind: 'number', cell: sizeOf },
  ]
}

/** An agent that is down or has restarted does not report its errors, so the page keeps the time of the last one. */
async function loadMachines(signal: AbortSignal, before: MachineList | null): Promise<MachineList> {
  const list = await getJson<MachineList>('/v1/cluster/machines', signal)
  const machines = list.machines.map(machine => {
    const earlier = before?.machines.find(
      ({ name, deployedAt }) => name === machine.name && deployedAt === machine.deployedAt,
    )
    return {
      ...machine,
      lastErrorAt: Math.max(machine.lastErrorAt ?? 0, earlier?.lastErrorAt ?? 0),
    }
  })
  return { ...list, machines }
}

export function MachinesView(): JSX.Element {
  const name = useStore(place).query.get('name')
  const polled = usePolled('machines', loadMachines)
  const { machines, silent = [] } = polled.data ?? {}
  if (name === null) {
    return (
      <>
        <Heading
          title="State machines"
          summary={machines?.length ? plural(machines.length, 'state machine') : ''}
        />
        <Progress of={polled} />
        {machines?.length === 0 && <NotDeployed title="No state machines yet" />}
        {machines?.[0] && (
          <div class="card">
            <Table columns={columnsOf(silent)} rows={machines} keyOf={each => each.name} />
          </div>
        )}
      </>
    )
  }
  const machine = machines?.find(each => each.name === name)
  const condition = machine && conditionOf(machine, silent)
  return (
    <>
      <Heading
        title={name}
        parent={<a href={linkTo('machines')}>State machines</a>}
        tag={condition && <span class={`tag ${condition.tone}`}>{condition.text}</span>}
        summary={
          machine &&
          `Version ${machine.version}, from ${machine.file}, deployed ${formatTime(machine.deployedAt)}`
        }
      />
      <Progress of={polled} />
      {machine && <OneMachine key={name} machine={machine} silent={silent} />}
      {machines && !machine && (
        <NotDeployed title="No such state machine, or none that this token may see" />
      )}
    </>
  )
}

function NotDeployed({ title }: { readonly title: string }): JSX.Element {
  return (
    <div class="card">
      <Empty title={title} commands={['raft-nginx machine deploy seats.ts']}>
        A state machine is your own code with a SQLite database, which every node runs.
      </Empty>
    </div>
  )
}

interface OneProps {
  readonly machine: Machine
  readonly silent: readonly string[]
}

function OneMachine({ machine, silent }: OneProps): JSX.Element {
  const { name, isInMemory, deployedAt } = machine
  const wanted = useStore(place).query.get('tab') ?? ''
  const tab = Object.hasOwn(TABS, wanted) ? wanted : ''
  const mayInspect = useRights().mayInspect(name)
  // The statement is not in the URL, so that no link can suggest one.
  const [sql, setSql] = useState('')
  const openInSql = (table: string): void => {
    setSql(`SELECT * FROM ${quoteName(table)} LIMIT 100`)
    location.hash = linkTo('machines', { name, tab: 'sql' })
  }
  const content = (): JSX.Element => {
    if (tab === '') return <Overview machine={machine} silent={silent} />
    if (!mayInspect) return <Closed name={name} />
    if (tab === 'logs') return <Logs name={name} />
    if (isInMemory) return <InMemory name={name} />
    if (tab === 'sql') return <Sql name={name} sql={sql} onInput={setSql} />
    // A new version may have other tables.
    return <Tables key={deployedAt} name={name} onQuery={openInSql} />
  }
  return (
    <>
      <nav class="tabs inner" aria-label="Parts of the state machine">
        {Object.entries(TABS).map(([id, title]) => (
          <a
            key={id}
            href={linkTo('machines', { name, tab: id })}
            aria-current={id === tab && 'page'}
          >
            {title}
          </a>
        ))}
      </nav>
      {content()}
    </>
  )
}

function Closed({ name }: { readonly name: string }): JSX.Element {
  return (
    <div class="card">
      <Empty title="This token may not read logs and data">
        They need the role admin, or the scope <code>deploy:{name}</code>.
      </Empty>
    </div>
  )
}

function InMemory({ name }: { readonly name: string }): JSX.Element {
  return (
    <div class="card">
      <Empty
        title={`${name} keeps its state in memory`}
        commands={[commandLine('machine export', name, 'state.json')]}
      >
        So it has no tables. This command saves its state:
      </Empty>
    </div>
  )
}
