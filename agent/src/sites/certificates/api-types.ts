/**
 * Defines the JSON responses of the routes below `/v1/certificates`, which `raft-nginx cert` and
 * the web page read. Times are in ISO 8601. This file imports nothing from Node, so that the page
 * can use the types.
 */
import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'

const texts = z.array(z.string())
const textOrNull = z.string().nullable()

/**
 * Counts the edges that should serve a certificate, and says why some of them do not. `lacking` is
 * the number of edges without the certificate, and `lacks` lists the reasons.
 */
const edgesServing = z
  .strictObject({
    of: z.int().describe('Number of edges that should serve the certificate.'),
    hasSite: z
      .boolean()
      .describe(
        'A site uses the certificate. If false, only edges with the label certificates=without-site get it.',
      ),
    lacking: z
      .int()
      .describe('Number of those edges that are offline or do not serve the certificate.'),
    isComing: z.boolean().describe('Some edges that lack the certificate are about to serve it.'),
    lacks: z
      .array(z.strictObject({ nodes: texts, others: z.int(), why: z.string() }))
      .describe(
        'Why edges lack the certificate. Each reason names a few edges in `nodes`, and counts the rest in `others`.',
      ),
  })
  .describe('Missing if the cluster has no edges, or the certificate is not issued.')

/** One certificate, as `cert list` and `cert show` print it. */
const certificate = z
  .strictObject({
    name: z.string().describe('The first of `names`; identifies the certificate.'),
    names: texts,
    // `wanted` means that the certificate has been requested, but not issued yet.
    state: z.enum(['wanted', 'issued', 'renewed', 'imported', 'expired']),
    ordering: z.boolean().describe('An order is due or under way.'),
    directory: textOrNull.describe(
      'URL of the ACME directory; internal: the internal CA; null: the certificate is not renewed.',
    ),
    site: z.string().optional().describe('The site that has requested the certificate.'),
    issuer: textOrNull.describe(
      'Null until the certificate is issued, like `serial`, `expires` and `daysLeft`.',
    ),
    serial: textOrNull,
    expires: textOrNull,
    daysLeft: z.int().nullable(),
    nextOrder: textOrNull.describe('Time of the renewal, or of the next attempt after an error.'),
    error: textOrNull.describe('Why the last order failed.'),
    servedBy: texts.describe('Members whose nginx has this certificate.'),
    edges: edgesServing.optional(),
  })
  .meta({ id: 'Certificate' })

/** This field is present if a gateway serves the last change only after nginx is reloaded. */
export const neededReload = z
  .enum(['due', 'manual'])
  .optional()
  .describe(
    'The last change needs a reload of nginx. due: the compiler will reload; manual: an operator must.',
  )

const revocation = z.strictObject({
  name: z.string(),
  serial: z.string(),
  state: z
    .enum(['waiting', 'revoked', 'refused'])
    .describe(
      'waiting: the revocation waits for the replacement certificate, the CA, or the next attempt.',
    ),
  error: textOrNull.describe('Why the last attempt failed.'),
})

/** The state of `cert add --trial`: a test order whose certificate is not kept. */
export const trialInfo = z.strictObject({
  name: z.string(),
  directory: z.string(),
  state: z.enum(['ordering', 'passed', 'failed']),
  error: textOrNull,
  issuer: textOrNull,
  remembered: texts.describe('Names for which the CA has relied on an earlier validation.'),
})

/** The response of `GET /v1/certificates`. */
export const certificateList = z
  .strictObject({
    certificates: z.array(certificate),
    gateways: z.array(
      z.strictObject({
        node: z.string(),
        problem: textOrNull.describe('Why nginx on this node may lack certificates.'),
        reload: neededReload,
      }),
    ),
    lists: z
      .array(z.strictObject({ key: z.string(), faults: texts }))
      .describe('Keys whose values list the names that need certificates.'),
    revocations: z
      .array(revocation)
      .optional()
      .describe('Revocations that are under way or have ended within the last day.'),
  })
  .meta({ id: 'CertificateList' })

/**
 * The response to a change. `name` is the name of the changed certificate. For `--from-key KEY`,
 * `name` is KEY: the key in the key-value store whose value lists the host names.
 */
export const storedName = z.strictObject({ name: z.string() })

/** The response to `cert revoke`. */
export const revokedName = z.strictObject({ ...storedName.shape, serial: z.string() })

/** The response to `cert import`. */
export const importedName = z.strictObject({
  ...storedName.shape,
  warnings: texts
    .optional()
    .describe(
      'Unused parts of the input, added intermediates, and why clients may refuse the certificate.',
    ),
  isNewChain: z
    .literal(true)
    .optional()
    .describe('The certificate was already stored; only its intermediates have changed.'),
})

/** The root certificate of the internal CA, as `cert root` prints it. */
export const rootInfo = z.strictObject({
  name: z.string(),
  pem: z.string(),
  fingerprint: z.string().describe('SHA-256'),
  expires: z.string(),
})

export type EdgesServing = Json<typeof edgesServing>
export type RootInfo = Json<typeof rootInfo>
export type TrialInfo = Json<typeof trialInfo>
export type RevokedName = Json<typeof revokedName>
export type ImportedName = Json<typeof importedName>
export type CertificateInfo = Json<typeof certificate>
export type CertificateList = Json<typeof certificateList>

/**
 * The response to `cert remove`. The "account key" signs the cluster's ACME requests. The "key
 * file" of each member holds the key that encrypts the stored private keys.
 */
export const removedName = storedName.extend({
  site: z
    .string()
    .optional()
    .describe('The site that had requested the certificate. The site gets a new certificate.'),
  replacesKeys: z
    .boolean()
    .optional()
    .describe(
      'The last certificate was removed, so the cluster replaces the account key, and perhaps the key file.',
    ),
})
export type RemovedName = z.infer<typeof removedName>
