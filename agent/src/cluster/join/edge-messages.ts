/**
 * Defines the messages with which a host joins as an edge, a gateway that follows the log without being a Raft member.
 * A node "feeds" an edge by passing the log on to it. The host (the "applicant") sends an `edgeApplication` to any
 * voter. The voter passes applications to the leader in batches (`edgeAdmissions`), gets `edgeVerdicts`, and answers
 * each host with an `edgeWelcome`. `edge-reception.ts` is the voter's side.
 */
import { type KeyObject, sign, verify } from 'node:crypto'
import { z } from 'zod'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { edgeKey, edgeName, feedAddress, knownVoters } from '../../server/edges/roster/api-types.ts'
import { publicKeyOf } from '../../server/edges/roster/keys.ts'
import { admissionRequest, application, welcome } from './messages.ts'

export const EDGE_ADMISSION_PATH = '/v1/cluster/edge-admission'

const applicant = z.object({
  /** `check` changes nothing. `withdraw` undoes a `join` whose set-up has failed. */
  step: application.shape.step,
  /** The names to try. The edge gets the first one that is free. */
  names: z.array(edgeName).min(1).max(4),
  /** The edge's Ed25519 public key. */
  key: edgeKey,
  /** The address at which the edge will feed other edges, or null if it will feed none. */
  address: feedAddress.nullable(),
  /** The edge's feature level, which says which kinds of log entries it can read. */
  level: z.int().min(0).max(1_000),
})
export type Applicant = z.infer<typeof applicant>

/** An edge's application. It has no labels, because they come from the token. */
export const edgeApplication = applicant.extend({
  /** The id of the join token, as in a member's application. */
  token: application.shape.token,
  /**
   * The applicant's signature, which shows that it has the private key for `key`. The public key
   * alone proves nothing, because every edge knows the public keys of all other edges.
   */
  signature: z.string().max(100),
  /**
   * Asks the voter to connect back to this port, to test whether the applicant can feed other
   * edges. The applicant proves that it is the listener by sending the nonce.
   */
  probe: z.object({ port: z.int().min(1).max(65_535), nonce: z.string().length(22) }).optional(),
})
export type EdgeApplication = z.infer<typeof edgeApplication>

function signedPart(token: string, { step, names, address }: Applicant): Buffer {
  return Buffer.from(JSON.stringify(['raft-nginx edge application', token, step, names, address]))
}

export function signEdgeApplication(token: string, fields: Applicant, key: KeyObject): string {
  return sign(null, signedPart(token, fields), key).toString('base64url')
}

export function hasValidEdgeSignature(fields: EdgeApplication): boolean {
  const signed = signedPart(fields.token, fields)
  const signature = fields.signature
  const check = () =>
    verify(null, signed, publicKeyOf(fields.key), Buffer.from(signature, 'base64url'))
  return parsedOrNull(check) === true
}

/**
 * A voter's request to the leader: a batch of applications that all use the same join token. The
 * voter has already verified their signatures.
 */
export const edgeAdmissions = z.object({
  token: admissionRequest.shape.token,
  applicants: z.array(applicant).min(1).max(50),
})
export type EdgeAdmissions = z.infer<typeof edgeAdmissions>

const admitted = z.strictObject({
  node: z.string(),
  wasEdge: z.boolean().describe('An edge with this key had already joined.'),
  labels: z
    .record(z.string(), z.string())
    .describe('The labels that the join token gives the edge.'),
})
export type AdmittedEdge = z.infer<typeof admitted>

const refused = z.strictObject({ code: z.enum(['BAD_JOIN_TOKEN', 'BAD_CHANGE']), why: z.string() })

export const edgeVerdicts = z.strictObject({
  verdicts: z
    .array(z.union([admitted, refused]))
    .describe('One verdict for each applicant, in the same order.'),
})
export type EdgeVerdict = z.infer<typeof edgeVerdicts>['verdicts'][number]

/**
 * The voter's response to a new edge. It holds no secret. It shares some fields with a member's
 * `welcome`: `authorities` are the certificates of the cluster's CAs, and `hasCompanion` says that
 * config sync is in use.
 */
export const edgeWelcome = welcome
  .pick({ cluster: true, node: true, authorities: true, settings: true, hasCompanion: true })
  .extend({
    ...admitted.omit({ node: true }).shape,
    // The voters' names, the addresses at which they feed edges, and their public keys.
    voters: knownVoters,
    /** The name of the voter that sends this response. */
    via: z.string(),
    /**
     * The IP address at which the voter's probe has reached the applicant, or null if no probe has
     * succeeded.
     */
    reachedAt: z.string().nullable(),
  })
export type EdgeWelcome = z.infer<typeof edgeWelcome>
