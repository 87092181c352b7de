/**
 * Defines the messages between a new edge, a voter and the leader. `edge-reception.ts` shows the
 * order.
 */
import { type KeyObject, sign, verify } from 'node:crypto'
import { z } from 'zod'
import { edgeKey, edgeName, feedAddress, knownVoters } from '../../edges/roster/api-types.ts'
import { publicKeyOf } from '../../edges/roster/keys.ts'
import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import { admissionRequest, application, welcome } from './messages.ts'

export const EDGE_ADMISSION_PATH = '/v1/cluster/edge-admission'

const applicant = z.object({
  /** `check` changes nothing. `withdraw` undoes a `join` whose set-up has failed. */
  step: application.shape.step,
  /** The names to try. The edge gets the first one that is free. */
  names: z.array(edgeName).min(1).max(4),
  key: edgeKey,
  /** The address at which the edge will feed other edges. */
  address: feedAddress.nullable(),
  /** The highest feature level that the edge can read. The first release with edges sends none. */
  level: z.int().min(0).max(1_000).optional(),
})
export type Applicant = z.infer<typeof applicant>

/** An edge's application. It has no labels, because they come from the token. */
export const edgeApplication = applicant.extend({
  token: application.shape.token,
  /**
   * Every edge knows the public keys of all others. The signature shows that the sender has the
   * private key.
   */
  signature: z.string().max(100),
  /** Asks the voter to connect back to this port of the sender, which then sends the nonce. */
  probe: z.object({ port: z.int().min(1).max(65_535), nonce: z.string().length(22) }).optional(),
})
export type EdgeApplication = z.infer<typeof edgeApplication>

function signedPart(token: string, { step, names, address }: Applicant): Buffer {
  return Buffer.from(JSON.stringify(['raft-nginx edge application', token, step, names, address]))
}

export function edgeSignature(token: string, applied: Applicant, key: KeyObject): string {
  return sign(null, signedPart(token, applied), key).toString('base64url')
}

export function hasEdgeSignature(applied: EdgeApplication): boolean {
  const signed = signedPart(applied.token, applied)
  const signature = applied.signature
  const check = () =>
    verify(null, signed, publicKeyOf(applied.key), Buffer.from(signature, 'base64url'))
  return parsedOrNull(check) === true
}

/** Applications with one token, whose proofs a voter has checked. */
export const edgeAdmissions = z.object({
  token: admissionRequest.shape.token,
  applicants: z.array(applicant).min(1).max(50),
})
export type EdgeAdmissions = z.infer<typeof edgeAdmissions>

const admitted = z.strictObject({
  node: z.string(),
  wasEdge: z.boolean().describe('The roster had its key already.'),
  labels: z.record(z.string(), z.string()).describe("The token's."),
})
export type Admitted = z.infer<typeof admitted>

const refused = z.strictObject({ code: z.enum(['BAD_JOIN_TOKEN', 'BAD_CHANGE']), why: z.string() })

export const edgeVerdicts = z.strictObject({
  verdicts: z.array(z.union([admitted, refused])).describe('In the order of the applicants.'),
})
export type Verdict = z.infer<typeof edgeVerdicts>['verdicts'][number]

/** The voter's response to a new edge. It holds no secret. */
export const edgeWelcome = welcome
  .pick({ cluster: true, node: true, authorities: true, settings: true, hasCompanion: true })
  .extend({
    ...admitted.omit({ node: true }).shape,
    voters: knownVoters,
    /** The voter that responds. */
    via: z.string(),
    /** The host at which the probe has reached the sender. */
    reachedAt: z.string().nullable(),
  })
export type EdgeWelcome = z.infer<typeof edgeWelcome>
