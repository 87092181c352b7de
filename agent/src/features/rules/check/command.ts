/** Implements `rules check`, for the agent's gateway or for a saved output of `nginx -T`. */

import { settledFindings } from '../../../changes/cli/findings.ts'
import { faultLines } from '../../../changes/cli/import.ts'
import { readInput } from '../../../changes/cli/input.ts'
import { rulePage } from '../../../changes/cli/list-rules.ts'
import { ownProblem, ownReport } from '../../../changes/cli/own-gateway.ts'
import { gatewayLines } from '../../../changes/cli/verdict-text.ts'
import { awaitVerdict, type Outcome, readWithoutMemory } from '../../../changes/cli/wait.ts'
import { CommandError, failure } from '../../../cli/command-error.ts'
import { type Context, printResult } from '../../../cli/context.ts'
import { findingsOf } from '../../../compiler/audit/findings.ts'
import { POLICIES } from '../../../model/gateways/policies.ts'
import { type Finding, findingText } from '../../../model/rules/findings.ts'
import { filesOfDump } from '../../../nginx/config/dump.ts'

const BY_HAND = 'check it with "nginx -T | raft-nginx rules check --nginx-dump -"'
const INTENDED = 'If a line is intended, end it with the comment "# raft-nginx: intended".'

export async function checkStored(context: Context): Promise<void> {
  const site = await settledFindings(context).catch((error: unknown) => {
    // The agent is too old for this route.
    if (error instanceof CommandError && error.status === 404) return null
    throw error
  })
  const outcome = await awaitOwnGateway(context)
  const own = ownReport(outcome?.fleet)
  const { total, counts, faults, nginx } = await rulePage(context, { limit: '0' })
  const problems = faults.map(({ kind, id, fault }) => `left out: ${kind} ${id} (${fault})`)
  // A compiler also knows whether nginx has loaded what it repeats of the operator's lines.
  const needsReload =
    Array.isArray(site?.findings) ||
    context.ruleKinds.some(kind => kind.needsReload && counts[kind.name])
  const [behind] = gatewayLines(outcome?.failures ?? [])
  const cause = (behind ?? ownProblem(own, nginx)) || (needsReload && site?.lack)
  if (cause) problems.unshift(`this agent's nginx does not have all rules: ${cause}`)
  const findings = site?.findings ?? []
  // The other findings concern lines that an older release asked for or accepted.
  const defeatsRules = ({ topic }: Finding): boolean =>
    topic === 'placement' || (topic === 'proxy' && Boolean(counts[topic]))
  const isRefused =
    problems.length > 0 ||
    findings.some(defeatsRules) ||
    (findings.length > 0 && (await context.checks.isStrict()))
  if (isRefused)
    throw failure([faultLines(problems), ...findingLines(findings)].filter(Boolean).join('\n'))
  context.checks.warn(findingLines(findings))
  if (site?.findings === null && !context.json)
    context.stderr.write(
      `warning: nginx's configuration was not read (${site.failure}); ${BY_HAND}\n`,
    )
  const state = nginx.state === 'copying' ? 'is receiving' : 'has'
  printResult(
    context,
    { total, counts, nginx, gateway: own, findings: site?.findings ?? null },
    `valid rules: ${total}; this agent's nginx ${state} them`,
  )
}

/** Waits for the agent's own gateway. Returns null if the agent is too old for this route. */
async function awaitOwnGateway(context: Context): Promise<Outcome | null> {
  const read = () => readWithoutMemory(context)
  const first = await read()
  if (first === null) return null
  return awaitVerdict(context, { nodes: new Set([first.node]) }, POLICIES.ownGateway, {
    first,
    read,
  })
}

export async function checkDump(context: Context, file: string): Promise<void> {
  const findings = await readInput(context, file, dump => {
    if (filesOfDump(dump).size === 0) throw new Error('it is not the output of "nginx -T"')
    return findingsOf(dump, context.ruleKinds, null)
  })
  if (findings.length > 0) throw failure(findingLines(findings).join('\n'))
  printResult(context, { findings }, "nothing in nginx's configuration bypasses the rules")
}

function findingLines(findings: readonly Finding[]): string[] {
  return findings.length === 0 ? [] : [...findings.map(findingText), INTENDED]
}
