/**
 * The agent's entry point of the compiler feature. The compiler is a separate process that writes
 * the rules and certificates into nginx's configuration (see compiler/process/compiler.ts).
 *
 * This feature serves the compiler process on a unix socket (service.ts), and reports in `/status`
 * and the metrics which rules this gateway runs. It also gives other features the class `Gateways`,
 * with which they ask all gateways of the fleet which rules they run.
 */

import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { readResponse } from '../../../lib/os/http-request.ts'
import { clearSocketPath, listen } from '../../../lib/os/sockets.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { untilStopping } from '../../../platform/feature.ts'
import { refuse } from '../../../platform/http/reply.ts'
import type { Metrics } from '../../../platform/metrics.ts'
import { RELOAD_MANUAL } from '../../../types/gateways/reasons.ts'
import {
  type GatewayReport,
  gatewayReport,
  type SiteProblem,
} from '../../../types/gateways/rules-status.ts'
import type { RuleBook } from '../../changes/rule-book.ts'
import type { Agent, Feature } from '../../feature.ts'
import { RULES_STATES } from '../../model/gateways/report.ts'
import { hasProblem, obstacleOf } from '../../model/gateways/state.ts'
import type { PartSource } from '../generation-part.ts'
import {
  compilerSocketPath,
  PART_PATH,
  POLL_PATH,
  poll,
  REPORT_PATH,
  report,
  runningPart,
} from '../protocol.ts'
import { Gateways, type LocalGateway } from './gateways.ts'
import { Reporter } from './report.ts'
import { COMPILER_ROUTES } from './routes.ts'
import { CompilerService } from './service.ts'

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

// Implements `LocalGateway`, the view of this node's own gateway that `/status`, the routes and
// other features use. It combines three sources: the stored rules (`RuleBook`), the reports of the
// compiler process (`CompilerService`), and the problems of certificates.
//
// An "audit" makes the compiler read nginx's configuration now. `service.audit` returns what the
// compiler has found, or an error message as a string. An audit with the log index 0 waits for no
// particular rules.

export function localGateway(
  { config, clock }: Pick<Agent, 'config' | 'clock'>,
  rules: RuleBook,
  service: CompilerService,
  certificateProblems: () => readonly SiteProblem[],
): LocalGateway {
  const reporter = new Reporter()
  // `gateway` is the address of this node's nginx, if the settings give one. `config.edge.socket`
  // is the socket through which the agent writes into nginx's shared memory.
  const gateway = config.nodes.find(({ id }) => id === config.nodeId)?.gateway ?? null

  // A node counts as a gateway if any of its settings refers to an nginx.
  const hasNginx = (config.server.socket ?? config.edge.socket ?? gateway) !== null
  const local: LocalGateway = {
    report() {
      // `memory` is the state of the rules in nginx's shared memory: `off` if there is no such
      // memory.
      const memory = rules.inNginx()
      const facts = {
        state: service.state(),
        // `rules.here` has only the rules that apply to this gateway.
        hasRules: rules.kinds.some(kind => rules.here.all(kind).size > 0),
        hasSites: service.hasSites(),
        lacksCertificates: service.lacksCertificates(),
        hasNginx,
        memoryProblem: memory.state === 'off' ? '' : memory.detail,
      }
      const rulesReport = reporter.report(facts, clock.now())

      const siteProblems = [...(rulesReport.siteProblems ?? []), ...certificateProblems()]
      const report = {
        ...rulesReport,
        ...(siteProblems.length > 0 && { siteProblems }),
        // The setting `withoutNginx` declares that this node is meant to have no nginx.
        ...(config.withoutNginx && { withoutNginx: config.withoutNginx }),
        ...rules.groups.membershipOf(config.nodeId),
      }

      // `fitted` is set only while nginx's shared memory is full. It is the log index of the last
      // change that still fitted into that memory.
      return memory.fitted === undefined ? report : { ...report, fitted: memory.fitted }
    },
    probeSockets: () => service.probeSockets() ?? null,
    latestIndex: () => rules.current().then(() => rules.index),
    snippetSites: () => service.forms()?.snippetSites,
    usage: () => service.usage(),
    // `staged.current` is the change that is being rolled out in stages.
    rollout: () => rules.staged.current?.id,
    compile: (index, signal) => service.compileNow(index, signal),
    async ownServers(signal) {
      const audit = hasNginx ? await service.audit(0, signal) : 'this node has no nginx'
      // `audit.servers` lists the operator's `server` blocks. The compiler omits a list that is too
      // long.
      return typeof audit === 'string' ? audit : (audit.servers ?? 'there are too many')
    },
    // Returns whether this gateway can serve TCP and UDP sites, and which ports are taken.
    async streamChances(signal) {
      const audit = await service.audit(0, signal)
      return typeof audit === 'string' ? null : (audit.streams ?? null)
    },
    // "Findings" are the lines of the operator's configuration that let requests bypass rules.
    async findings(index, signal) {
      if (!hasNginx) return { findings: [], failure: '', lack: '', isReloading: false }
      const audit = await service.audit(index, signal)
      const report = local.report()

      // The field `lack` of the result says why nginx does not run the rules yet. The field is
      // empty if nginx runs the rules, or if this gateway is not expected to apply rules at all
      // (`report.isExpected` is false), for example because its nginx is stopped.
      const ifExpected = (cause: string): string => (report.isExpected ? cause : '')
      if (typeof audit === 'string')
        return { findings: null, failure: audit, lack: ifExpected(audit), isReloading: false }

      // `audit.loaded` says whether nginx has loaded the files that the compiler has just read:
      // `yes`, `no`, or `soon` if the compiler is about to reload nginx. `obstacleOf` returns the
      // problem that the report names, or an empty text.
      const isManual = report.reload === 'manual' && report.problem === ''
      const cause = isManual
        ? RELOAD_MANUAL.message
        : obstacleOf(report) || 'nginx is not reloaded yet'
      const lack = audit.loaded === 'yes' ? '' : ifExpected(cause)
      const isReloading = lack !== '' && audit.loaded === 'soon' && report.problem === ''
      return { findings: audit.findings, failure: '', lack, isReloading }
    },
  }
  return local
}

// The HTTP server on the unix socket by which the compiler process talks to its agent. The compiler
// sends three kinds of request: a long poll for changes, a report on the rules that nginx runs, and
// a report on the certificates that nginx runs (the "part"). This part parses them for
// `CompilerService`. Only the agent's user and root can connect, so requests need no token.

const BODY_BYTES_MAX = 2 * 1024 * 1024
const CONNECTIONS_MAX = 8

/**
 * Listens on the compiler's socket.
 * @returns a function that closes the socket
 * @throws Error if the path cannot be used
 */
export async function serveCompiler(path: string, service: CompilerService): Promise<() => void> {
  const server = createServer({ keepAliveTimeout: 0 }, (incoming, outgoing) => {
    respond(service, incoming, outgoing).then(
      body => outgoing.end(body),
      (error: unknown) => outgoing.writeHead(400).end(messageOf(error)),
    )
  })
  server.maxConnections = CONNECTIONS_MAX

  // When the last connection closes, the compiler has stopped, and its report is out of date.
  let connections = 0
  server.on('connection', socket => {
    connections++
    socket.once('close', () => --connections === 0 && service.forgetReport())
  })

  await clearSocketPath(path)
  await listen(server, { path }, 0o600)
  return () => {
    server.close()
    server.closeAllConnections()
  }
}

async function respond(
  service: CompilerService,
  incoming: IncomingMessage,
  outgoing: ServerResponse,
): Promise<string> {
  const disconnected = new AbortController()
  outgoing.once('close', () => outgoing.writableEnded || disconnected.abort())

  // Despite its name, `readResponse` reads the body of any incoming message.
  const { body } = await readResponse(incoming, BODY_BYTES_MAX)
  const json: unknown = JSON.parse(body.toString())
  if (incoming.url === POLL_PATH) {
    return JSON.stringify(await service.poll(poll.parse(json), disconnected.signal))
  }
  if (incoming.url === REPORT_PATH) service.recordReport(report.parse(json))
  else if (incoming.url === PART_PATH) service.recordRunningCertificates(runningPart.parse(json))
  else throw new Error(`unknown request ${incoming.url}`)
  return ''
}

// The Prometheus metrics `rules_*`, which say whether this gateway runs the newest rules. The
// values come from the report that `/status` shows too.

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
