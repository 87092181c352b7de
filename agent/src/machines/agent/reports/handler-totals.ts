/** Adds up the calls of one version's handlers on this node. */

import { Histogram } from '../../../lib/pure/histogram.ts'
import { CALL_SECONDS, type CallCounts, entryFor, FAILING } from '../../shared/call-counts.ts'

export interface Total {
  readonly seconds: Histogram
  calls: number
  errors: number
  /** The handler counts as failing until this time, by the agent's monotonic clock. */
  failingUntil: number
}

function newTotal(): Total {
  return { seconds: new Histogram(CALL_SECONDS), calls: 0, errors: 0, failingUntil: 0 }
}

export class HandlerTotals {
  readonly byName: Map<string, Total> = new Map()

  add(reported: readonly CallCounts[], nowMs: number): void {
    for (const { handler, buckets, seconds, errors, isFailing } of reported) {
      const total = entryFor(this.byName, handler, newTotal)
      total.seconds.add(buckets, seconds)
      total.calls += buckets.reduce((sum, count) => sum + count, 0)
      total.errors += errors
      if (isFailing) total.failingUntil = nowMs + FAILING.MS
    }
  }

  /** Returns the names of the failing handlers, sorted. */
  failing(nowMs: number): string[] {
    return [...this.byName]
      .flatMap(([name, total]) => (total.failingUntil > nowMs ? name : []))
      .sort()
  }
}
