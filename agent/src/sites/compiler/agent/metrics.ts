/**
 * The Prometheus metrics `rules_*`, which say whether this gateway runs the newest rules. The
 * values come from the report that `/status` shows too.
 */

import type { Metrics } from '../../../platform/metrics.ts'
import type { GatewayReport } from '../../../types/gateways/rules-status.ts'
import { RULES_STATES } from '../../model/gateways/report.ts'
import { hasProblem } from '../../model/gateways/state.ts'

export function addRuleMetrics(metrics: Metrics, report: GatewayReport): void {
  const { state, latest, inForce, compiled, written, hasMemory, reload, compiler, waiting } = report
  const help = '1 for the state of the rules on this gateway.'
  metrics.states({ name: 'rules_state', help, labels: ['state'] }, RULES_STATES, state)
  const indexes = [
    ['latest', 'the newest rules that this agent knows', latest],
    ['in_force', 'the rules that visitors meet', inForce],
    ['compiled', 'the compiled files that nginx runs', compiled],
    ['written', 'the files for the next start of nginx', written],
  ] as const
  for (const [name, what, index] of indexes)
    metrics.gauge(`rules_${name}_index`, `Log index of ${what}.`, index)
  // Each of these gauges is 1 or 0.
  const flags = [
    ['shared_memory', '1 if changes reach this nginx without a reload.', hasMemory],
    ['reload_auto', '1 if the setting rules.reload is auto.', reload === 'auto'],
    ['reload_waiting', '1 while a reload waits; /status says why.', waiting !== ''],
    ['compiler_running', '1 while the compiler is connected.', compiler === 'running'],
    ['problem', '1 while there are rules and /status names a problem.', hasProblem(report)],
  ] as const
  for (const [name, help, isSet] of flags) metrics.gauge(`rules_${name}`, help, Number(isSet))
}
