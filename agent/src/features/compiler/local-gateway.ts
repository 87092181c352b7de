/** The gateway of this node, as operators see and command it. */
import type { Agent } from '../feature.ts'
import type { RuleBook } from '../rules/feature.ts'
import type { LocalGateway } from './gateways.ts'
import { Reporter } from './report.ts'
import type { CompilerService } from './service.ts'

export function localGateway(
  { config, clock }: Pick<Agent, 'config' | 'clock'>,
  rules: RuleBook,
  service: CompilerService,
): LocalGateway {
  const reporter = new Reporter()
  const gateway = config.nodes.find(({ id }) => id === config.nodeId)?.gateway ?? null
  const hasNginx = (config.server.socket ?? config.edge.socket ?? gateway) !== null
  return {
    report() {
      const memory = rules.inNginx()
      const facts = {
        state: service.state(),
        hasRules: rules.kinds.some(kind => rules.all(kind).size > 0),
        hasSites: service.hasSites(),
        hasNginx,
        memoryProblem: memory.state === 'off' ? '' : memory.detail,
      }
      return reporter.report(facts, clock.now())
    },
    latestIndex: () => rules.current().then(() => rules.index),
    compile: (index, signal) => service.compileNow(index, signal),
  }
}
