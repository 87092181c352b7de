/** The JSON of `/v1/rules`, for the agent, the command line and the page. */

import { z } from 'zod'
import type { Json } from '../../../lib/pure/json-type.ts'
import { FITTED } from '../../../types/gateways/rules-status.ts'
import { finding, guardRequest } from '../../../types/rules/guard-schema.ts'

/** One log entry is applied without a pause, so it must be short. */
export const CHANGES_MAX = 1000
export const IMPORT_CHANGES_MAX = 1_000_000
export const IMPORTS_PATH = '/v1/rules/imports'
export const PAGE_RULES_MAX = 10_000

/** Fields that every kind of rule has. */
export interface CommonFields {
  /** The rule is kept, but gateways do not get it. */
  readonly off?: boolean | undefined
  /** A count-only rule: it counts its hits and changes no response. */
  readonly dryRun?: boolean | undefined
  /** When the rule ends, ISO 8601. */
  readonly expires?: string | undefined
  /** A note for operators; clients never see it. */
  readonly reason?: string | undefined
  /** Only the gateways of this group apply the rule: see groups.ts. */
  readonly group?: string | undefined
  /** The file that owns the rule, and a digest of the rule as that file has written it: see sites/apply. */
  readonly applied?: { readonly file: string; readonly digest: string } | undefined
}

export type RuleFields = CommonFields & Readonly<Record<string, unknown>>

const count = z.int().min(0)
const named = { kind: z.string(), id: z.string() }
/** The schema of the rule's kind checks them. */
const fields: z.ZodType<RuleFields> = z.record(z.string(), z.unknown())

export const ruleChange = z.strictObject({
  ...named,
  rule: fields.nullable().describe('See `raft-nginx rules schema`. null removes the rule.'),
  merge: z.boolean().optional().describe('Change only the given fields; null removes a field.'),
  index: count.optional().describe('The index that the rule must have; 0: none exists.'),
})

export const ruleChanges = z.strictObject({
  changes: z.array(ruleChange).max(CHANGES_MAX),
  guards: guardRequest.optional(),
})

const plannedChange = z.strictObject({
  ...named,
  action: z.enum(['add', 'change', 'remove', 'none']),
  before: fields.nullable().describe('Null: there is no such rule, or none that can be read.'),
  after: fields.nullable(),
})

export const rulesChanged = z.strictObject({
  written: count,
  removed: count,
  unchanged: count.describe('Rules that were already as requested.'),
  change: count.optional().describe('Its number in the history, unless it is staged.'),
  rollout: count.optional().describe('The changes are staged, and go out with this rollout.'),
  warnings: z.array(z.string()).optional().describe('What looks like a mistake.'),
  findings: z.array(finding).optional().describe('With `guards`: what they have found.'),
  changes: z
    .array(plannedChange)
    .optional()
    .describe('With `guards`, for up to 1,000 changes: what happens to each rule.'),
})

export const importPart = z.strictObject({
  id: z
    .string()
    .regex(/^[\w-]{8,64}$/)
    .describe('A new random name for each import.'),
  part: count.describe('0, 1, 2 and so on. A part that is sent again changes nothing.'),
  changes: ruleChanges.shape.changes,
  isLast: z.boolean().optional().describe('Makes the changes of all parts.'),
  guards: ruleChanges.shape.guards,
  preview: z.boolean().optional().describe('With `isLast`: only check, and write nothing.'),
})

export const importProgress = z.strictObject({
  state: z
    .enum(['receiving', 'storing', 'stored'])
    .describe('receiving: send the next part. storing: send the last part again.'),
  counts: rulesChanged.optional().describe('Once it is stored.'),
})

const ruleRoom = z.strictObject({
  rules: count.describe('Rules of all kinds.'),
  used: count.describe("Bytes of nginx's memory that they take."),
  capacity: count.describe('Bytes of the smallest zone.'),
  free: count.optional().describe('Bytes that nginx reports as free there.'),
  gateway: z.string().describe('The member with that zone; empty if none has a zone.'),
})

const listedRule = z.strictObject({
  ...named,
  rule: fields,
  summary: z.string().describe('What the rule does, in one line.'),
  index: count.describe('Log index of its last change.'),
  hits: count,
})

export const ruleList = z
  .strictObject({
    rules: z.array(listedRule),
    total: count.describe('Rules that match the query, on all pages.'),
    counts: z.record(z.string(), count).describe('All rules that the caller may read, by kind.'),
    own: z
      .array(z.string())
      .optional()
      .describe('For a token with scopes: KIND/ID of the rules on this page that it may change.'),
    faults: z
      .array(z.strictObject({ ...named, fault: z.string() }))
      .describe('Stored rules that gateways leave out.'),
    nginx: z
      .strictObject({
        state: z.string().describe('off, unreachable, copying, following or full'),
        detail: z.string().describe('Cause and remedy; empty if all is well.'),
        fitted: count.optional().describe(FITTED),
      })
      .describe('Whether the nginx beside this agent has the rules.'),
    room: ruleRoom,
    silentMembers: z
      .array(z.string())
      .describe(
        'Members whose requests the rate limits of this gateway do not count at the moment.',
      ),
  })
  .meta({ id: 'RuleList' })

export type RuleChange = Json<typeof ruleChange>
export type RuleChanges = Json<typeof ruleChanges>
export type PlannedChange = Json<typeof plannedChange>
export type RulesChanged = Json<typeof rulesChanged>
export type ImportPart = Json<typeof importPart>
export type ImportProgress = Json<typeof importProgress>
export type RuleRoom = Json<typeof ruleRoom>
export type RuleList = Json<typeof ruleList>
export type ListedRule = Json<typeof listedRule>
export type RuleFault = RuleList['faults'][number]
export type RulesInNginx = RuleList['nginx'] & {
  readonly state: 'off' | 'unreachable' | 'copying' | 'following' | 'full'
}
