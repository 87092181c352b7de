/**
 * The agent's entry point of the compiler feature. The compiler is a separate process that writes
 * the rules and certificates into nginx's configuration (see compiler/process/compiler.ts).
 *
 * This feature serves the compiler process on a unix socket (service.ts), and reports in `/status`
 * and the metrics which rules this gateway runs. It also gives other features the class `Gateways`,
 * with which they ask all gateways of the fleet which rules they run.
 */

import { messageOf } from '../../../lib/pure/error-message.ts'
import { untilStopping } from '../../../platform/feature.ts'
import { refuse } from '../../../platform/http/reply.ts'
import type { SiteProblem } from '../../../types/gateways/rules-status.ts'
import { gatewayReport } from '../../../types/gateways/rules-status.ts'
import type { RuleBook } from '../../changes/rule-book.ts'
import type { Agent, Feature } from '../../feature.ts'
import type { PartSource } from '../generation-part.ts'
import { compilerSocketPath } from '../protocol.ts'
import { Gateways } from './gateways.ts'
import { localGateway } from './local-gateway.ts'
import { addRuleMetrics } from './metrics.ts'
import { COMPILER_ROUTES } from './routes.ts'
import { CompilerService } from './service.ts'
import { serveCompiler } from './socket.ts'

export type { LocalGateway, Reports } from './gateways.ts'
export type { Gateways }

/** What this feature needs from other features when it starts. */
export interface Needs {
  /** The stored rules. Null if the agent's state machine stores none; the feature is then off. */
  readonly rules: RuleBook | null
  /** The source of the certificates that the compiler writes into nginx's files. */
  readonly certificates: PartSource | null
  /** Returns the sites whose certificate this gateway cannot serve. */
  readonly certificateProblems: () => readonly SiteProblem[]
}

/**
 * In a response that goes through nginx, this text replaces every message that may quote nginx's
 * configuration.
 */
export const COMPILER: Feature<{ readonly gateways: Gateways }, Needs> = {
  routes: COMPILER_ROUTES,
  async start(agent, { rules, certificates, certificateProblems }) {
    if (rules === null) return null
    const { node, clock, gather } = agent
    const service = await startService(agent, rules, certificates)
    const local = localGateway(agent, rules, service, certificateProblems)
    const groupsOf = (id: string) => rules.groups.groupsOf(id)
    return { gateways: new Gateways({ gather, node, clock, local, groupsOf }) }
  },
  // The routes respond with this refusal if `start` has returned null.
  off: refuse(501, 'NO_KEYS', 'rules need the key-value state machine'),
  // `status` adds the field `rules` to the response of `/status`. The method `of` computes the
  // field's value.
  status: {
    field: 'rules',
    schema: gatewayReport,
    of: ({ gateways }) => gateways.local.report(),
  },
  metrics: ({ gateways }, into) => addRuleMetrics(into, gateways.local.report()),
}

/**
 * Creates the service and opens the compiler's socket. If the socket cannot be opened, the agent
 * keeps running, and `/status` gives the reason.
 */
async function startService(
  agent: Agent,
  rules: RuleBook,
  certificates: PartSource | null,
): Promise<CompilerService> {
  const { config, node, clock, logger } = agent
  const { socket } = config.server
  const { reload, oldWorkers, oldWorkersMb } = config.rules
  const settings = { reload, oldWorkers, oldWorkersMb }
  let socketFault =
    socket === null ? 'the compiler needs the setting server.socket in agent.json' : null
  const siteKind = rules.kinds.find(({ name }) => name === 'site')
  const service = new CompilerService({
    rules,
    // The service calls the certificates a "part", because they are one part of nginx's files.
    part: certificates,
    node,
    settings,
    siteCount: () => (siteKind ? rules.all(siteKind).size : 0),
    noSocket: () => socketFault,
    clock,
  })
  if (socket === null) return service

  // Each change of rules or certificates ends the compiler's long poll. `untilStopping` closes the
  // socket and removes the listeners when the agent stops.
  const wake = () => service.wake()
  try {
    untilStopping(agent, await serveCompiler(compilerSocketPath(socket), service))
    untilStopping(agent, rules.onChange(wake), certificates?.onChange(wake) ?? (() => {}))
  } catch (error) {
    // The store and dynamic rules work without the compiler's socket.
    socketFault = `the agent cannot listen for its compiler: ${messageOf(error)}`
    logger.warn({}, socketFault)
  }
  return service
}
