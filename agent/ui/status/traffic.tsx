/** Requests of the last hour: in all, by gateway and by host name. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import type { CurveName, FleetHistory, NamedCurves } from '../../src/sites/status/fleet-types.ts'
import type { Mark } from '../../src/types/recording.ts'
import { lastHour } from '../lib/connection.ts'
import { formatClock, formatNumber, formatSeconds } from '../lib/format.ts'
import { useStore } from '../lib/store.ts'
import { Button, Card } from '../parts/basics.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { Chart, type Curve } from './chart.tsx'
import { FIGURES } from './figures.ts'

interface Panel {
  readonly title: string
  readonly names: readonly CurveName[]
  readonly format: (value: number | null) => string
}

const PANELS: readonly Panel[] = [
  { title: 'Requests', names: ['reads', 'writes', 'errors'], format: formatNumber },
  { title: 'Latency of reads', names: ['readP50', 'readP99'], format: formatSeconds },
  { title: 'Latency of writes', names: ['writeP50', 'writeP99'], format: formatSeconds },
]
const COLOURS: readonly Curve['colour'][] = ['accent', 'second', 'bad']
const GROUPS = { gateways: 'Gateway', hosts: 'Host name' } as const
/** A young cluster shows only the time in which it has run, but at least this. */
const SPAN_MS_MIN = 5 * 60_000
const MARKS_LISTED = 6

type Group = keyof typeof GROUPS

export function Traffic(): JSX.Element | null {
  const history = useStore(lastHour)
  const [group, setGroup] = useState<Group>('gateways')
  const [name, setName] = useState<string | null>(null)
  if (history === null) return null
  const chosen = history[group].find(each => each.name === name)
  const columns: Column<NamedCurves>[] = [
    {
      title: GROUPS[group],
      kind: 'text',
      cell: row => (
        <Button
          kind="link"
          pressed={row === chosen}
          onClick={() => setName(row === chosen ? null : row.name)}
        >
          {row.name}
        </Button>
      ),
    },
    ...PANELS.flatMap(({ names, format }) =>
      names.map(
        (curve): Column<NamedCurves> => ({
          title: FIGURES[curve],
          kind: 'number',
          cell: row => format(row[curve].at(-1) ?? null),
        }),
      ),
    ),
  ]
  const switches = (['gateways', 'hosts'] as const).map(each => (
    <Button key={each} kind="quiet" pressed={each === group} onClick={() => setGroup(each)}>
      By {GROUPS[each].toLowerCase()}
    </Button>
  ))
  return (
    <>
      <Card
        title={`Requests of the last hour${chosen ? `: ${chosen.name}` : ''}`}
        tools={
          chosen && (
            <Button kind="quiet" onClick={() => setName(null)}>
              Show all
            </Button>
          )
        }
      >
        <Charts history={{ ...history, total: chosen ?? history.total }} />
      </Card>
      <Card title={`The last ${history.stepMs / 1000} seconds`} tools={switches}>
        {history[group].length > 0 && (
          <Table columns={columns} rows={history[group]} keyOf={row => row.name} />
        )}
        <p class="footnote">
          {history[group].length > 0 ? 'Choose a name to see its curves.' : 'No requests yet.'}{' '}
          These are the requests that agents answer, not those of visitors, which the view Sites
          has.
          {history.incomplete.length > 0 &&
            ` Those of ${history.incomplete.join(', ')} may be missing.`}
        </p>
      </Card>
    </>
  )
}

function Charts({ history }: { readonly history: FleetHistory }): JSX.Element {
  const { times, total, marks, stepMs } = history
  const counted = total.reads.findIndex(value => value !== null)
  const steps = Math.max(SPAN_MS_MIN / stepMs, counted === -1 ? 0 : times.length - counted + 1)
  const curveOf = (name: CurveName, at: number): Curve => ({
    label: FIGURES[name],
    colour: COLOURS[at] ?? 'accent',
    values: total[name].slice(-steps),
  })
  const ends = times.slice(-steps).map(time => time + stepMs)
  return (
    <>
      <div class="charts">
        {PANELS.map(({ title, names, format }) => (
          <Chart
            key={title}
            title={title}
            times={ends}
            curves={names.map(curveOf)}
            marks={marks}
            format={format}
          />
        ))}
      </div>
      <ul class="footnote row" aria-label="Elections and restarts">
        {marks.length > MARKS_LISTED && <li>{marks.length - MARKS_LISTED} earlier, then</li>}
        {marks.slice(-MARKS_LISTED).map(mark => (
          <li key={describe(mark)} class={`mark ${mark.kind}`}>
            {describe(mark)}
          </li>
        ))}
        {marks.length === 0 && <li>No elections or restarts in this time.</li>}
      </ul>
    </>
  )
}

function describe({ kind, node, at }: Mark): string {
  return `${formatClock(at)} ${node} ${kind === 'election' ? 'elected' : 'started'}`
}
