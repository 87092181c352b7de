/** The metrics of deployed state machines. Each has one sample for each of them. */

import type { Metrics } from '../../../../../framework/platform/metrics.ts'
import type { MachineFacts, MachineOnNode } from '../../../../../shared/model/machines.ts'
import type { Reports } from './reports.ts'

type Known = MachineFacts & MachineOnNode
type Row = readonly [name: string, help: string, value: (machine: Known) => number]

const ROWS: readonly Row[] = [
  ['version', 'The deployed version of a state machine.', ({ version }) => version],
  ['running', '1 while it runs on this node.', ({ state }) => Number(state === 'running')],
  ['problems', 'Its problems that this node reports.', ({ problems }) => problems.length],
  ['commands_total', 'Its commands in the whole cluster.', ({ commands }) => commands],
  ['errors_total', 'Its errors on this node.', ({ errorCount }) => errorCount],
  ['state_bytes', 'The size of its state.', ({ stateBytes }) => stateBytes],
  ['state_limit_bytes', 'The limit for its state.', ({ stateBytesMax }) => stateBytesMax],
]

export function addMetrics(reports: Pick<Reports, 'facts' | 'own'>, into: Metrics): void {
  const { machines } = reports.own()
  const known = reports.facts().flatMap(facts => {
    const here = machines.find(({ name }) => name === facts.name)
    return here === undefined ? [] : [{ ...facts, ...here }]
  })
  if (known.length === 0) return
  for (const [name, help, value] of ROWS) {
    const metric = { name: `machine_${name}`, help, labels: ['machine'] }
    const samples = known.map(each => [value(each), { machine: each.name }] as const)
    if (name.endsWith('_total')) into.counters(metric, samples)
    else into.gauges(metric, samples)
  }
}
