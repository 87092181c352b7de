/** Asks gateways about their nginx configuration, and waits for the reload that a kind without a live way needs. */

import { setTimeout as pause } from 'node:timers/promises'
import { CommandError, EXIT } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import { messageOf } from '../../lib/error-message.ts'
import { type FleetRules, GATEWAYS_PATH } from '../../model/gateways/report.ts'
import { NOT_RELOADED, obstacleOf } from '../../model/gateways/state.ts'
import type { RuleChange } from '../../model/rules/api-types.ts'
import {
  FINDINGS_MS,
  FINDINGS_PATH,
  findingText,
  type MemberFindings,
} from '../../model/rules/findings.ts'
import { GATEWAY_KIND, GROUP_KIND, membersFor, type RuleVersion } from '../../model/rules/groups.ts'

const NOT_EVERYWHERE = 'stored, but not in force on every gateway:'
const POLL_MS = 400
const QUICK_POLL_MS = 100
/** Twice what the compiler's policy allows an urgent reload. */
const RELOAD_MS = 30_000

/** When the gateway's compiler has no reload to come. @param query without `?` */
export async function settledFindings({ client }: Context, query = ''): Promise<MemberFindings> {
  const patient = client.with({ timeoutMs: client.timeoutMs + FINDINGS_MS })
  for (const end = performance.now() + RELOAD_MS; ; await pause(POLL_MS)) {
    const result = await patient.get<MemberFindings>(FINDINGS_PATH + (query && `?${query}`))
    if (!result.isReloading || performance.now() > end) return result
  }
}

/** Fails unless all gateways run the changes of kinds that need a reload, and none of the operator's lines is in their way. */
export async function confirmReloaded(
  context: Context,
  changes: readonly RuleChange[],
  versions: readonly RuleVersion[],
): Promise<void> {
  const kinds = context.ruleKinds.filter(({ needsReload }) => needsReload).map(({ name }) => name)
  const own = changes.filter(({ kind }) => kinds.includes(kind))
  if (own.length === 0) return
  const topics = own.flatMap(({ kind, rule }) => (rule === null || rule.off ? [] : kind))
  const lines = await obstacles(context, topics, versions).catch((error: unknown) => [
    `the gateways cannot be asked: ${messageOf(error)}`,
  ])
  if (lines.length === 0) return
  throw new CommandError(EXIT.unsettled, [NOT_EVERYWHERE, ...lines].join('\n'), null)
}

/** After a change of labels or groups: fails unless the gateways have reloaded for the sites that they have gained or lost. */
export async function confirmRegrouped(
  { client }: Context,
  changes: readonly RuleChange[],
): Promise<void> {
  const isConcerned = (node: string): boolean =>
    changes.some(({ kind, id }) => kind === GROUP_KIND || (kind === GATEWAY_KIND && id === node))
  const end = performance.now() + RELOAD_MS
  for (let index: number | undefined; ; await pause(QUICK_POLL_MS)) {
    const fleet = await client.get<FleetRules>(GATEWAYS_PATH)
    const wanted = index ?? fleet.index
    index = wanted
    const late = fleet.gateways.flatMap(({ node, rules }) =>
      isConcerned(node) && rules?.isExpected && (rules.reloaded ?? 0) < wanted
        ? { node, rules }
        : [],
    )
    if (late.length === 0) return
    if (performance.now() < end && late.some(({ rules }) => rules.compiler === 'running')) continue
    const lines = late.map(({ node, rules }) => `${node}: ${obstacleOf(rules) || NOT_RELOADED}`)
    throw new CommandError(EXIT.unsettled, [NOT_EVERYWHERE, ...lines].join('\n'), null)
  }
}

async function obstacles(
  context: Context,
  topics: readonly string[],
  versions: readonly RuleVersion[],
): Promise<string[]> {
  const { index, gateways } = await context.client.get<FleetRules>(GATEWAYS_PATH)
  const results = await Promise.all(
    membersFor(gateways, versions).map(({ node }) =>
      settledFindings(context, `node=${node}&index=${index}`),
    ),
  )
  return results.flatMap(({ node, lack, findings }) => {
    const inTheWay = findings?.filter(({ topic }) => topics.includes(topic)) ?? []
    return [lack, ...inTheWay.map(findingText)].filter(Boolean).map(text => `${node}: ${text}`)
  })
}
