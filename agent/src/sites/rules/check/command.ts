/**
 * Implements two forms of `raft-nginx rules check`. `checkStoredRules` checks that the stored rules
 * are valid, that the agent's nginx has them, and that the operator's nginx configuration does not
 * bypass them. `checkNginxDump` checks only the last of these, in a saved output of `nginx -T`. A
 * finding is a line of the operator's configuration that keeps rules from working.
 */

import { failure } from '../../../cli/command-error.ts'
import { type Context, printResult } from '../../../cli/context.ts'
import { filesOfDump, withoutPastedHeadings } from '../../../nginx/config/dump.ts'
import {
  awaitFindingsAfterReload,
  ownGatewayProblem,
  ownGatewayReport,
} from '../../changes/cli/confirm.ts'
import { faultLines } from '../../changes/cli/import.ts'
import { readInput } from '../../changes/cli/input.ts'
import { fetchRulePage } from '../../changes/cli/list-rules.ts'
import {
  awaitVerdict,
  behindGatewayLines,
  readMembersWithoutMemory,
  type VerdictWithSiteManager,
} from '../../changes/cli/wait.ts'
import { findingsOf } from '../../compiler/audit/findings.ts'
import { POLICIES } from '../../model/gateways/policies.ts'
import { type Finding, findingText } from '../../model/rules/findings.ts'

const MANUAL_CHECK_HINT = 'check it with "nginx -T | raft-nginx rules check --nginx-dump -"'
const INTENDED_HINT = 'If a line is intended, end it with the comment "# raft-nginx: intended".'

export async function checkStoredRules(context: Context): Promise<void> {
  // This waits until no reload is pending, and then reads the result of the compiler's check of the
  // operator's nginx configuration. `audit.findings` is null if the compiler could not read that
  // configuration.
  const audit = await awaitFindingsAfterReload(context)
  // The "own" gateway is that of the agent to which this command talks.
  const outcome = await awaitOwnGateway(context)
  const gatewayReport = ownGatewayReport(outcome.fleet)

  // First come the problems: invalid stored rules (`faults`), and rules that this gateway lacks.
  // With a limit of 0, the listing has no rules, but still has the number of rules of each kind
  // (`counts`) and the state of nginx's shared memory (`nginx`).
  const { total, counts, faults, nginx } = await fetchRulePage(context, { limit: '0' })
  const problems = faults.map(({ kind, id, fault }) => `left out: ${kind} ${id} (${fault})`)

  // Some kinds of rules become active only after a reload, and `audit.lack` says why that reload
  // has not happened. A missing reload is a problem if rules of such a kind exist, or if the
  // compiler has read the operator's configuration and may have copied lines from it.
  const needsReload =
    Array.isArray(audit.findings) ||
    context.ruleKinds.some(kind => kind.needsReload && counts[kind.name])
  // `behind` says why the gateway has not applied the rules in time. `ownGatewayProblem` says why its
  // nginx applies no rules at all, and is empty if it does.
  const [behind] = behindGatewayLines(outcome.failures)
  const cause = (behind ?? ownGatewayProblem(gatewayReport, nginx)) || (needsReload && audit.lack)
  if (cause) problems.unshift(`this agent's nginx does not have all rules: ${cause}`)

  // Two types of finding always fail the check: one of our snippets in the wrong place
  // (`placement`), and a wrong client address while trusted proxies are set (`proxy`). The other
  // findings are about lines that may be intended, so they fail the check only in strict
  // mode, which turns warnings into errors. Advisory findings never fail it.
  const findings = audit.findings ?? []
  const defeatsRules = ({ topic }: Finding): boolean =>
    topic === 'placement' || (topic === 'proxy' && Boolean(counts[topic]))
  const isRefused =
    problems.length > 0 ||
    findings.some(defeatsRules) ||
    (findings.some(({ isAdvisory }) => !isAdvisory) && (await context.checks.isStrict()))
  if (isRefused)
    throw failure([faultLines(problems), ...findingLines(findings)].filter(Boolean).join('\n'))

  context.checks.warn(findingLines(findings))
  if (audit.findings === null && !context.json)
    context.stderr.write(
      `warning: nginx's configuration was not read (${audit.failure}); ${MANUAL_CHECK_HINT}\n`,
    )
  const state = nginx.state === 'copying' ? 'is receiving' : 'has'
  printResult(
    context,
    { total, counts, nginx, gateway: gatewayReport, findings: audit.findings },
    `valid rules: ${total}; this agent's nginx ${state} them`,
  )
}

/**
 * Waits until the gateway of the agent that this command talks to has applied the rules.
 */
async function awaitOwnGateway(context: Context): Promise<VerdictWithSiteManager> {
  // `readMembersWithoutMemory` reads the agent's own report, and those of members without shared memory.
  const read = () => readMembersWithoutMemory(context)
  const first = await read()
  // `awaitVerdict` polls the reports until the rules are active there, or a timeout has passed.
  return awaitVerdict(context, { nodes: new Set([first.node]) }, POLICIES.ownGateway, {
    first,
    read,
  })
}

export async function checkNginxDump(context: Context, file: string): Promise<void> {
  const findings = await readInput(context, file, dump => {
    if (filesOfDump(dump).size === 0) throw new Error('it is not the output of "nginx -T"')
    return findingsOf(withoutPastedHeadings(dump), context.ruleKinds, null)
  })
  if (findings.length > 0) throw failure(findingLines(findings).join('\n'))
  printResult(context, { findings }, "nothing in nginx's configuration bypasses the rules")
}

function findingLines(findings: readonly Finding[]): string[] {
  return findings.length === 0 ? [] : [...findings.map(findingText), INTENDED_HINT]
}
