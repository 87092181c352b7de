/** How one state machine is doing: its figures, nodes, sites, timers and last errors. */
import type { JSX } from 'preact'
import { namesText } from '../../src/lib/pure/format.ts'
import type { SiteStatus } from '../../src/sites/model/sites/api-types.ts'
import type { MachineState } from '../../src/types/machines.ts'
import { type Condition, worstFirst } from '../lib/condition.ts'
import { capitalize, formatBytes, formatNumber, formatTime, NONE, plural } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { usePolled } from '../lib/polling.ts'
import { useRights } from '../lib/rights.ts'
import { Card, Empty, Health, Notice, Progress } from '../parts/basics.tsx'
import { usePages } from '../parts/pages.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { siteCondition } from '../sites/health.ts'
import { loadSites } from '../sites/sites-view.tsx'
import { Entry } from './logs.tsx'
import { type Machine, selectIn } from './requests.ts'
import type { Select } from './table-reader.ts'

const SITES_EVERY_MS = 10_000
const TIMERS_EVERY_MS = 3_000
const SHOWN_MAX = 10

const STATES: Readonly<Record<MachineState, Condition>> = {
  running: { tone: 'good', text: 'running' },
  starting: { tone: 'warn', text: 'starting' },
  differs: { tone: 'bad', text: 'differs', cause: 'Its state differs from the stored results' },
  down: { tone: 'bad', text: 'down', cause: 'Its process has ended, or cannot start' },
  'not-allowed': { tone: 'warn', text: 'not allowed', cause: 'The host lacks allow_machines' },
  exposed: {
    tone: 'bad',
    text: 'not running',
    cause: "Its code could get an admin's rights on this host",
  },
  'no-secrets': {
    tone: 'idle',
    text: 'not running',
    cause: 'An edge gets its secrets only if it serves a site that names it',
  },
}

interface NodeRow extends Condition {
  readonly nodes: readonly string[]
  /** 0: none, or unknown */
  readonly version: number
}

function nodeRows({ nodes }: Machine, silent: readonly string[]): NodeRow[] {
  const rows = nodes.map((group): NodeRow => ({ ...group, ...STATES[group.state] }))
  if (silent.length > 0) rows.push({ nodes: silent, version: 0, tone: 'warn', text: 'no response' })
  return rows
}

export function conditionOf(machine: Machine, silent: readonly string[]): Condition {
  const rows = nodeRows(machine, silent).sort(worstFirst)
  const troubles = rows.filter(({ tone }) => tone === 'bad' || tone === 'warn')
  const running = rows.flatMap(({ tone, nodes }) => (tone === 'good' ? nodes : []))
  const cause = [
    ...troubles.map(({ nodes, text }) => `${namesText(nodes)}: ${text}`),
    ...machine.problems.map(({ risk }) => risk),
  ].join('; ')
  if (running.length === 0) return { ...(rows[0] ?? STATES.starting), cause }
  if (cause !== '') return { tone: 'warn', text: 'degraded', cause }
  return { ...STATES.running, cause: `on ${plural(running.length, 'node')}` }
}

export function sizeOf({ stateBytes, stateBytesMax }: Machine): string {
  return `${formatBytes(stateBytes)} of ${formatBytes(stateBytesMax)}`
}

const NODE_COLUMNS: readonly Column<NodeRow>[] = [
  { title: 'Nodes', kind: 'text', cell: ({ nodes }) => namesText(nodes, 0, SHOWN_MAX) },
  { title: 'State', kind: 'text', cell: row => <Health of={row} /> },
  { title: 'Version', kind: 'number', cell: ({ version }) => version || NONE },
]

interface OverviewProps {
  readonly machine: Machine
  readonly silent: readonly string[]
}

export function Overview({ machine, silent }: OverviewProps): JSX.Element {
  const { name, problems, withoutSandbox = [], secrets = [], errors } = machine
  const rights = useRights()
  const figures = {
    Path: `/fsm/${name}/`,
    Commands: `${formatNumber(machine.commands)}, now ${formatNumber(machine.commandsPerSecond)} a second`,
    [machine.isInMemory ? 'State in memory' : 'Database']: sizeOf(machine),
    'Last error': machine.lastErrorAt ? formatTime(machine.lastErrorAt) : NONE,
    Secrets: secrets.join(', ') || NONE,
  }
  return (
    <>
      {problems.map(({ risk, remedy, nodes }) => (
        <Notice key={risk} tone="warn" title={capitalize(risk)} aside={`on ${namesText(nodes)}`}>
          <p>{remedy}</p>
        </Notice>
      ))}
      {withoutSandbox.map(({ nodes, reason }) => (
        <Notice
          key={reason}
          tone="warn"
          title="It runs without a sandbox"
          aside={`on ${namesText(nodes)}`}
        >
          <p>{capitalize(reason)}</p>
        </Notice>
      ))}
      <div class="card parts">
        {Object.entries(figures).map(([label, value]) => (
          <p key={label}>
            <small>{label}</small>
            {value}
          </p>
        ))}
      </div>
      <div class={rights.sees('site') ? 'pair' : 'stack'}>
        <Card title="Nodes">
          <Table
            columns={NODE_COLUMNS}
            rows={nodeRows(machine, silent)}
            keyOf={({ text, version }) => `${text} ${version}`}
          />
        </Card>
        {rights.sees('site') && <Sites name={name} />}
      </div>
      {!machine.isInMemory && <Timers machine={machine} />}
      {errors.length > 0 && (
        <Card
          title="Last errors"
          tools={<a href={linkTo('machines', { name, tab: 'logs' })}>All lines</a>}
        >
          <ul class="log">
            {errors.toReversed().map(({ time, nodes, part, at, message }) => (
              <Entry
                key={`${part} ${at} ${message}`}
                time={time}
                origin={[namesText(nodes), part, at]}
                text={message}
                isError
              />
            ))}
          </ul>
        </Card>
      )}
    </>
  )
}

const SITE_COLUMNS: readonly Column<SiteStatus>[] = [
  {
    title: 'Site',
    kind: 'text',
    cell: ({ name, summary }) => (
      <>
        <a href={linkTo('sites', { site: name })}>{name}</a>
        <small class="clipped">{summary}</small>
      </>
    ),
  },
  {
    title: 'Health',
    kind: 'text',
    cell: site => <Health of={siteCondition(site, undefined)} isClipped />,
  },
]

function Sites({ name }: { readonly name: string }): JSX.Element {
  const polled = usePolled('sites', loadSites, SITES_EVERY_MS)
  const sites = polled.data?.filter(({ machines }) => machines?.includes(name))
  const { shown, pager } = usePages('machines', sites ?? [], {
    size: SHOWN_MAX,
    textOf: site => site.name,
  })
  return (
    <Card title="Sites">
      <Progress of={polled} />
      {shown.length > 0 && <Table columns={SITE_COLUMNS} rows={shown} keyOf={site => site.name} />}
      {sites?.length === 0 && (
        <Empty
          title="No site uses it"
          commands={[`raft-nginx site set app.example --machine ${name}`]}
        />
      )}
      {pager}
    </Card>
  )
}

function Timers({ machine: { name, timers } }: { readonly machine: Machine }): JSX.Element {
  const mayInspect = useRights().mayInspect(name)
  const overdue = timers?.overdue ? `, ${formatNumber(timers.overdue)} overdue` : ''
  const summary = timers
    ? `${formatNumber(timers.waiting)} waiting${overdue}`
    : 'The leader has not counted them yet'
  return (
    <Card title="Timers" aside={<span class="muted">{summary}</span>}>
      {timers?.failing.map(({ name, count, attempts }) => (
        <p key={name} class="footnote">
          <span class="tag bad">failing</span> {name}: {plural(count, 'timer')}, up to attempt{' '}
          {formatNumber(attempts)}
        </p>
      ))}
      {mayInspect && <NextTimers name={name} />}
    </Card>
  )
}

type Timer = Awaited<ReturnType<Select>>[number]

/** With the list of lanes, SQLite reads only the first entries of each from its index. */
const NEXT_TIMERS = `SELECT id, name, due, attempts, substr(args, 1, 200) FROM _raft_timers
  WHERE lane IN ('command', 'command-retry', 'action', 'action-retry') ORDER BY due LIMIT ${SHOWN_MAX}`

const TIMER_COLUMNS: readonly Column<Timer>[] = [
  { title: 'Next to run', kind: 'text', cell: ([, name]) => name },
  { title: 'Due', kind: 'text', cell: ([, , due]) => formatTime(Number(due)) },
  { title: 'Attempts', kind: 'number', cell: ([, , , attempts]) => attempts },
  {
    title: 'Arguments',
    kind: 'text',
    cell: ([, , , , json]) => (json === null ? NONE : <code class="clipped">{json}</code>),
  },
]

function NextTimers({ name }: { readonly name: string }): JSX.Element {
  const polled = usePolled(name, signal => selectIn(name, signal)(NEXT_TIMERS), TIMERS_EVERY_MS)
  return (
    <>
      <Progress of={polled} />
      {polled.data?.[0] && <Table columns={TIMER_COLUMNS} rows={polled.data} keyOf={String} />}
    </>
  )
}
