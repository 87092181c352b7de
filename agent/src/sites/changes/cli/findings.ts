/**
 * Confirms a change that needs a reload of nginx, for confirm.ts. Each member has a compiler, the
 * process that writes nginx's files and reloads nginx. This file asks each compiler whether nginx
 * has loaded the change, and whether there are findings. Here, a finding is a line of the
 * operator's own nginx configuration that keeps a rule from working. The finding's `topic` is the
 * kind of that rule.
 */

import type { Context } from '../../../cli/context.ts'
import { waitFor } from '../../../lib/os/wait.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { membersFor, type RuleVersion } from '../../../types/rules/groups.ts'
import { RELOAD_MS } from '../../model/gateways/policies.ts'
import { type FleetRules, GATEWAYS_PATH } from '../../model/gateways/report.ts'
import type { RuleChange } from '../../model/rules/api-types.ts'
import {
  FINDINGS_MS,
  FINDINGS_PATH,
  findingText,
  INHERITED_TOPIC,
  type MemberFindings,
} from '../../model/rules/findings.ts'
import { NOT_ON_EVERY_GATEWAY, notActiveError } from './verdict-text.ts'

const POLL_MS = 400

/**
 * Returns a gateway's findings once its compiler has no reload pending.
 * @param query the query string, without `?`
 */
export async function awaitFindingsAfterReload(
  { client }: Context,
  query = '',
): Promise<MemberFindings> {
  const slowClient = client.with({ timeoutMs: client.timeoutMs + FINDINGS_MS })
  const read = () => slowClient.get<MemberFindings>(FINDINGS_PATH + (query && `?${query}`))
  return waitFor({
    first: await read(),
    read,
    waitMs: ({ isReloading }) => (isReloading ? RELOAD_MS : 0),
    pollMs: POLL_MS,
  })
}

/**
 * Returns the lines that may harm sites, on the gateway that the command talks to. The list is
 * empty if that gateway cannot tell, or if the token may not ask.
 */
export async function inheritedLines({ client }: Context): Promise<string[]> {
  const audit = await client.get<MemberFindings>(FINDINGS_PATH).catch(() => null)
  const findings = audit?.findings?.filter(({ topic }) => topic === INHERITED_TOPIC) ?? []
  return findings.map(
    finding => `${findingText(finding)}, or end the line with "# raft-nginx: intended"`,
  )
}

/**
 * Fails with exit status 3 if a member has not loaded the changes, or if a line of the operator's
 * own nginx configuration keeps them from working.
 * @param changes changes of kinds that need a reload
 * @param versions the changed rules before and after; their groups say which members to ask
 */
export async function confirmReloaded(
  context: Context,
  changes: readonly RuleChange[],
  versions: readonly RuleVersion[],
): Promise<void> {
  if (changes.length === 0) return
  const topics = changes.filter(({ rule }) => rule !== null && !rule.off).map(({ kind }) => kind)
  const lines = await findingLines(context, topics, versions).catch((error: unknown) => [
    `the gateways cannot be asked: ${messageOf(error)}`,
  ])
  if (lines.length > 0) throw notActiveError(NOT_ON_EVERY_GATEWAY, ...lines)
}

/**
 * Returns one line for each member that has not loaded the change, and for each relevant finding.
 */
async function findingLines(
  context: Context,
  topics: readonly string[],
  versions: readonly RuleVersion[],
): Promise<string[]> {
  const { index, gateways } = await context.client.get<FleetRules>(GATEWAYS_PATH)
  const results = await Promise.all(
    membersFor(gateways, versions).map(({ node }) =>
      awaitFindingsAfterReload(context, `node=${node}&index=${index}`),
    ),
  )
  return results.flatMap(({ node, lack: whyNotLoaded, findings }) => {
    const relevant = findings?.filter(({ topic }) => topics.includes(topic)) ?? []
    return [whyNotLoaded, ...relevant.map(findingText)]
      .filter(Boolean)
      .map(text => `${node}: ${text}`)
  })
}
