/** Bodies of `/v1/cluster/rotation`. */

import { z } from 'zod'
import { featureProblem } from './problems.ts'

export const ROTATION_PATH = '/v1/cluster/rotation'
export const MEMBER_PATH = `${ROTATION_PATH}/member`

/** In the order in which they are replaced. The names are stored data. */
export const PARTS = ['ca', 'key-file', 'account', 'sites'] as const
export type Part = (typeof PARTS)[number]

/** The kinds of secrets that only an operator can replace. The names are stored data. */
export const KINDS = ['tokens', 'imports', 'files', 'credentials', 'roots'] as const
export type Kind = (typeof KINDS)[number]

const kinds = z.array(z.enum(KINDS)).max(16)
export const confirmation = z.strictObject({ kinds: kinds.min(1) })

export const rotationRequest = z.strictObject({
  parts: z.array(z.enum(PARTS)).min(1).max(16).optional().describe('Default: all.'),
  revoke: z.boolean().optional().describe('Revoke the replaced certificates of sites.'),
  restart: z.boolean().optional().describe('Begin anew, also if a rotation is under way.'),
  confirm: kinds.optional().describe('You have replaced these since the theft.'),
})
export type RotationRequest = z.infer<typeof rotationRequest>

const item = z.strictObject({ what: z.string(), why: z.string() })
export type Item = z.infer<typeof item>

export const rotationStatus = z
  .strictObject({
    state: z.enum(['none', 'running', 'ended', 'cancelled']),
    since: z.string().nullable().describe('When it began.'),
    step: z.string().nullable().describe('Null unless it is running.'),
    parts: z.array(z.strictObject({ name: z.enum(PARTS), isReplaced: z.boolean() })),
    members: z.array(z.string()).describe('They get the new secrets.'),
    waiting: z.array(item).describe('What the step waits for. The cluster goes on by itself.'),
    left: z.array(item).describe('What only an operator can replace.'),
    revocable: z.number().describe('Replaced certificates of sites that are still valid.'),
    isResumed: z.boolean().optional().describe('The request has met a rotation under way.'),
  })
  .meta({ id: 'Rotation' })
export type RotationStatus = z.infer<typeof rotationStatus>

const problem = featureProblem.extend({ remedy: z.string().describe('What to type.') })

/** The field `secrets` of `/status`. */
export const ownSecrets = z.object({
  problems: z.array(problem).describe('Empty except on the leader, and through a gateway.'),
})

export const memberReport = z.object({
  at: z.string().describe('The rotation and the step that the report is about.'),
  problem: z.string().nullable().describe('Null: this member has done the step.'),
  hasSecret: z.boolean().describe("It has the step's new secret: the CA's key, or the key file."),
  keys: z
    .object({ certificate: z.string().max(16_384), next: z.string().max(1_024) })
    .optional()
    .describe('PEM: its present certificate, and its next public key.'),
})
export type MemberReport = z.infer<typeof memberReport>
