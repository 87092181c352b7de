/**
 * A leader of an older release refuses a newer field as unknown, or a newer value as invalid, as if the user had mistyped it.
 * The agent that has forwarded the request, or else the command, replaces that refusal with the advice to finish the upgrade.
 */

import { CommandError, EXIT } from '../../cli/command-error.ts'
import type { Context } from '../../cli/context.ts'
import {
  featureLevelOf,
  type NewPart,
  newestPart,
  releaseOf,
  THIS_RELEASE,
} from '../../lib/pure/releases.ts'
import { needsUpgrade } from '../../platform/feature-level.ts'
import { type Refusal, type Reply, refuse } from '../../platform/http/reply.ts'
import type { RuleChange } from '../model/rules/api-types.ts'
import type { RuleKind } from '../model/rules/kind.ts'
import { siteSpec } from '../model/sites/site.ts'
import { mergedFields, withRuleName } from './plan/validation.ts'

/** A leader that knows the part says this itself, and also names the edges that hold the upgrade back. */
const NAMES_VERSION = /needs version \d/

/** The new parts of those changes that are valid in this release. */
export function newPartsIn(kinds: readonly RuleKind[], changes: readonly RuleChange[]): NewPart[] {
  return changes.flatMap(({ kind: name, id: givenId, rule }) => {
    const kind = kinds.find(each => each.name === name)
    if (kind?.newParts === undefined || rule === null) return []
    const { data } = kind.schema.safeParse(mergedFields(undefined, rule))
    const { data: id } = kind.id.safeParse(givenId)
    if (data === undefined || id === undefined || kind.fault?.(data, id)) return []
    const part = newestPart(kind.newParts(data, id))
    return part === undefined ? [] : { ...part, what: withRuleName(kind, id, part.what) }
  })
}

/** The same for a site as `/v1/sites` takes it. */
export function newPartsOfSpec(kinds: readonly RuleKind[], spec: unknown): readonly NewPart[] {
  const { data: site } = siteSpec.safeParse(spec)
  return (site && kinds.find(({ name }) => name === 'site')?.newParts?.(site, '')) ?? []
}

/** For an agent: the leader's reply to a forwarded request, or a better refusal. @param level of the cluster */
export function explainedReply(
  reply: Reply,
  level: number,
  newParts: () => readonly NewPart[],
): Reply | Refusal {
  if (reply.status !== 400 || level >= featureLevelOf(THIS_RELEASE)) return reply
  if (NAMES_VERSION.test(String(reply.body))) return reply
  const advice = adviceFor(newParts(), level)
  return advice === null ? reply : refuse(400, 'BAD_RULE', advice)
}

/** For a command: the agent's refusal, or a better one if that agent is itself too old for the request. */
export async function explainedError(
  { client }: Context,
  error: CommandError,
  newParts: () => readonly NewPart[],
): Promise<CommandError> {
  if (!['BAD_RULE', 'BAD_SITE'].includes(error.code) || NAMES_VERSION.test(error.message))
    return error
  const parts = newParts()
  if (parts.length === 0) return error
  const status = await client.get<{ version?: string }>('/status').catch(() => null)
  const release = releaseOf(status?.version ?? '')
  const advice = release && adviceFor(parts, featureLevelOf(release))
  return advice ? new CommandError(EXIT.failed, advice, { status: 400, code: 'BAD_RULE' }) : error
}

function adviceFor(parts: readonly NewPart[], level: number): string | null {
  const part = newestPart(parts)
  return part !== undefined && level < featureLevelOf(part.since) ? needsUpgrade(part) : null
}
