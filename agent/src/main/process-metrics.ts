/** The usual metrics of a Node.js process. */
import { collectDefaultMetrics, Gauge, register } from 'prom-client'
import { timerDelays } from '../lib/os/beat.ts'

const DAY_MS = 86_400_000

const LAGS: Readonly<Record<string, readonly [what: string, read: () => number]>> = {
  min: ['minimum', () => timerDelays.min],
  max: ['maximum', () => timerDelays.max],
  mean: ['mean', () => timerDelays.mean],
  stddev: ['standard deviation', () => timerDelays.stddev],
  p50: ['50th percentile', () => timerDelays.percentile(50)],
  p90: ['90th percentile', () => timerDelays.percentile(90)],
  p99: ['99th percentile', () => timerDelays.percentile(99)],
}

/**
 * prom-client measures the lag of the event loop with a timer that wakes the process 100 times a second. The same gauges
 * are taken from the timers that run anyway.
 */
export function collectProcessMetrics(): void {
  collectDefaultMetrics({ eventLoopMonitoringPrecision: DAY_MS })
  const collect = (): void => {
    if (timerDelays.count === 0) return
    for (const { gauge, read } of gauges) gauge.set(read() / 1e6)
    timerDelays.reset()
  }
  const gauges = Object.entries(LAGS).map(([id, [what, read]]) => {
    const name = `nodejs_eventloop_lag_${id}_seconds`
    register.removeSingleMetric(name)
    const help = `The ${what} of the recorded event loop delays.`
    return { gauge: new Gauge({ name, help, collect }), read }
  })
}
