/** What `status` says about a node's clock, and about the time in its data. */

import { CLOCK_TOLERANCE_MS } from '../../shared/lib/cluster-time.ts'
import { durationText } from '../../shared/lib/duration.ts'
import type { ClockStatus } from '../store-api/node-api.ts'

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
  if (Math.abs(offsetMs) > CLOCK_TOLERANCE_MS) {
    const detail = `its clock is ${durationText(Math.abs(offsetMs))} ${offsetMs > 0 ? 'ahead of' : 'behind'} the cluster's time`
    problems.push({ subject: 'host', detail })
  } else if (disputedBy.length > 0) {
    const detail = `its clock differs from that of ${disputedBy.join(', ')}, and no majority of the voters has the same time`
    problems.push({ subject: 'host', detail })
  }
  if (storedAheadMs > CLOCK_TOLERANCE_MS) {
    const detail = `the stored time is ${durationText(storedAheadMs)} ahead of the clock, so time stands still for commands until the clock has caught up`
    problems.push({ subject: 'stored', detail })
  }
  return problems
}
