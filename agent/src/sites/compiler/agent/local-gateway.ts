/**
 * Implements `LocalGateway`, the view of this node's own gateway that `/status`, the routes and
 * other features use. It combines three sources: the stored rules (`RuleBook`), the reports of the
 * compiler process (`CompilerService`), and the problems of certificates.
 *
 * An "audit" makes the compiler read nginx's configuration now. `service.audit` returns what the
 * compiler has found, or an error message as a string. An audit with the log index 0 waits for no
 * particular rules.
 */

import { RELOAD_MANUAL } from '../../../types/gateways/reasons.ts'
import type { SiteProblem } from '../../../types/gateways/rules-status.ts'
import type { RuleBook } from '../../changes/rule-book.ts'
import type { Agent } from '../../feature.ts'
import { obstacleOf } from '../../model/gateways/state.ts'
import type { LocalGateway } from './gateways.ts'
import { Reporter } from './report.ts'
import type { CompilerService } from './service.ts'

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
