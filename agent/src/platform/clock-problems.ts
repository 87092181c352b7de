/** What `status` says about a node's clock, and about the time in its data. */

import { CLOCK_TOLERANCE_MS } from '../lib/pure/cluster-time.ts'
import { durationText } from '../lib/pure/duration.ts'
import type { ClockStatus } from '../store/api/node-api.ts'

interface ClockProblem {
  readonly subject: 'host' | 'stored'
  readonly detail: string
}

export function clockProblems({
  offsetMs,
  storedAheadMs,
  disputedBy,
}: ClockStatus): ClockProblem[] {
  const problems: ClockProblem[] = []
  const isOff = Math.abs(offsetMs) > CLOCK_TOLERANCE_MS
  const offset = `${durationText(Math.abs(offsetMs))} ${offsetMs > 0 ? 'ahead of' : 'behind'} the cluster's time`
  if (disputedBy.length > 0) {
    const meanwhile = isOff ? `this clock is ${offset}` : 'this node goes by its own clock'
    const detail = `its clock differs from that of ${disputedBy.join(', ')}, and no majority of the voters has the same time, so the cluster cannot tell which clock is right. For now, ${meanwhile}`
    problems.push({ subject: 'host', detail })
  } else if (isOff) {
    problems.push({ subject: 'host', detail: `its clock is ${offset}` })
  }
  if (storedAheadMs > CLOCK_TOLERANCE_MS) {
    const detail = `the stored time is ${durationText(storedAheadMs)} ahead of the clock, so time stands still for commands until the clock has caught up`
    problems.push({ subject: 'stored', detail })
  }
  return problems
}
