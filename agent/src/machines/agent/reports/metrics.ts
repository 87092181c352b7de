/** The metrics of deployed state machines. Each has one sample for each of them, or for each of their handlers. */

import type { Metrics } from '../../../platform/metrics.ts'
import { FAILING_MACHINE } from '../../../types/alerts.ts'
import type { MachineFacts, MachineOnNode } from '../../../types/machines.ts'
import type { Total } from './recent-output.ts'
import type { Reports } from './reports.ts'

type Known = MachineFacts & MachineOnNode & ReturnType<Reports['activity']>
type Row = readonly [name: string, help: string, value: (machine: Known) => number]

const ROWS: readonly Row[] = [
  ['version', 'The deployed version of a state machine.', ({ version }) => version],
  ['running', '1 while it runs on this node.', ({ state }) => Number(state === 'running')],
  [
    'problems',
    'Its problems that this node reports.',
    known => known.problems.length - failing(known),
  ],
  ['failing', '1 while one of its handlers fails call after call on this node.', failing],
  ['watchers', 'The clients that watch its queries on this node.', ({ watchers }) => watchers],
  [
    'timers_overdue',
    'On the leader: its timers that are over 10 s late.',
    ({ timers }) => timers?.overdue ?? 0,
  ],
  ['commands_total', 'Its commands in the whole cluster.', ({ commands }) => commands],
  ['errors_total', 'Its errors on this node.', ({ errorCount }) => errorCount],
  ['state_bytes', 'The size of its state.', ({ stateBytes }) => stateBytes],
  ['state_limit_bytes', 'The limit for its state.', ({ stateBytesMax }) => stateBytesMax],
]

/** A failing handler has an alert of its own, so it does not count among the other problems. */
function failing({ problems }: Known): number {
  return Number(problems.some(({ name }) => name.startsWith(`${FAILING_MACHINE}/`)))
}

export function addMetrics(
  reports: Pick<Reports, 'facts' | 'own' | 'activity'>,
  into: Metrics,
): void {
  const { machines } = reports.own()
  const known = reports.facts().flatMap(facts => {
    const here = machines.find(({ name }) => name === facts.name)
    return here === undefined ? [] : [{ ...facts, ...here, ...reports.activity(facts.name) }]
  })
  if (known.length === 0) return
  for (const [name, help, value] of ROWS) {
    const metric = { name: `machine_${name}`, help, labels: ['machine'] }
    const samples = known.map(each => [value(each), { machine: each.name }] as const)
    if (name.endsWith('_total')) into.counters(metric, samples)
    else into.gauges(metric, samples)
  }
  addHandlerMetrics(known, into)
}

function addHandlerMetrics(known: readonly Known[], into: Metrics): void {
  const labels = ['machine', 'handler']
  const samplesOf = <Value>(value: (total: Total) => Value) =>
    known.flatMap(({ name: machine, handlers }) =>
      Array.from(handlers, ([handler, total]) => [value(total), { machine, handler }] as const),
    )
  into.counters(
    { name: 'machine_handler_calls_total', help: 'The calls of a handler on this node.', labels },
    samplesOf(total => total.calls),
  )
  into.counters(
    { name: 'machine_handler_errors_total', help: 'Its calls that have failed.', labels },
    samplesOf(total => total.errors),
  )
  into.histograms(
    { name: 'machine_handler_duration_seconds', help: 'How long its calls have run.', labels },
    samplesOf(total => total.seconds),
  )
}
