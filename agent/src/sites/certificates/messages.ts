/**
 * Defines the paths and bodies of the requests below `/v1/certificates`. They come from `raft-nginx
 * cert` and the web page, from other agents, and from the companion of config sync. `routes.ts`
 * serves them.
 */
import { z } from 'zod'
import { hostName, hostNames } from '../model/host-names.ts'
import { accountBinding } from '../model/sites/certificate.ts'
import { neededReload } from './api-types.ts'

export const CERTIFICATES_PATH = '/v1/certificates'
export const GATEWAY_PATH = `${CERTIFICATES_PATH}/gateway`
export const TRIAL_PATH = `${CERTIFICATES_PATH}/trial`
export const ROOT_PATH = `${CERTIFICATES_PATH}/root`
export const FILES_PATH = `${CERTIFICATES_PATH}/files`

/**
 * The argument of `cert add --from-key`: a "store key", which here means a key of the key-value
 * store. Its value lists host names.
 */
const listKey = z.string().regex(/^\P{Cc}{1,512}$/u, 'must be a key of 1 to 512 characters')

/** The fields that name an ACME CA. `directory` is the URL of its ACME directory. */
const caFields = {
  directory: z
    .url({ protocol: /^https$/, error: 'must be an https:// URL' })
    .max(400)
    .optional(),
  ca: z
    .string()
    .max(65_536)
    .optional()
    .describe("Root certificates in PEM that verify the directory's HTTPS server."),
}

/** The body that `cert add` sends, with or without `--trial`. */
export const issueRequest = z
  .strictObject({
    names: hostNames.optional(),
    list: listKey
      .optional()
      .describe('In place of `names`: a store key whose value lists the host names.'),
    ...caFields,
    email: z.email({ pattern: z.regexes.html5Email }).max(254).optional(),
    agreeToTerms: z.boolean().optional(),
    // The external account binding: credentials that some CAs require for a new account.
    binding: accountBinding.optional(),
    // Whether to validate the names by DNS-01 even if none is a wildcard.
    dns: z.boolean().optional(),
    keyType: z.enum(['ecdsa', 'rsa']).optional(),
    profile: z.string().min(1).max(100).optional(),
  })
  .refine(({ names, list }) => !names !== !list, 'give either names or a key that lists them')
export type IssueRequest = z.infer<typeof issueRequest>

export const importRequest = z.strictObject({
  pem: z
    .string()
    .describe(
      'The certificate, its intermediates, which may be in PKCS #7, and its private key without a passphrase.',
    ),
})

export const renewRequest = z.strictObject({ name: hostName })

export const revokeRequest = z.strictObject({
  name: hostName,
  reason: z.enum(['unspecified', 'keyCompromise', 'superseded', 'cessationOfOperation']).optional(),
  now: z
    .boolean()
    .optional()
    .describe('Revoke at once, without waiting for the replacement certificate.'),
  ...caFields,
})
export type RevokeRequest = z.infer<typeof revokeRequest>

export const removeRequest = z
  .strictObject({ name: hostName.optional(), list: listKey.optional() })
  .refine(({ name, list }) => !name !== !list, 'give either a name or a key that lists names')
export type RemoveRequest = z.infer<typeof removeRequest>

/**
 * A member's report of the certificates in its nginx. `hasKey` says whether the member has the key
 * that decrypts the stored private keys.
 */
export const gatewayReport = z.object({
  hasKey: z.boolean(),
  served: z.array(z.string()).describe('Fingerprints of the certificates that nginx has.'),
  problem: z.string().nullable(),
  reload: neededReload,
  sites: z
    .array(z.string())
    .optional()
    .describe('A digest of the names of each site whose challenges nginx answers.'),
})
export type GatewayReport = z.infer<typeof gatewayReport>

export type MemberReport = GatewayReport & { readonly node: string }

/** The companion polls with this request for the certificates that it writes as files. */
export const filesRequest = z.strictObject({
  known: z.string().describe('The digest of the last response.'),
  served: gatewayReport.shape.served,
})
export type FilesRequest = z.infer<typeof filesRequest>

/**
 * The response to the companion. The companion decrypts each `encryptedKey` itself, with the key
 * that has the id `keyId` in the local file `keyFile`.
 */
export const filesReply = z.object({
  digest: z.string(),
  keyFile: z.string(),
  keyId: z.string(),
  certificates: z
    .array(
      z.object({
        name: z.string(),
        fingerprint: z.string(),
        chain: z.string(),
        encryptedKey: z.string(),
      }),
    )
    .nullable()
    .describe('Null if the certificates have not changed since the digest `known`.'),
})
export type FilesReply = z.infer<typeof filesReply>

// The leader and `--preview` refuse in the same words.

export function noSuchKeyText(key: string): string {
  return `there is no key ${key} in the key-value store: first store the host names there with "raft-nginx kv set"`
}

export function notFollowedText(key: string): string {
  return `no certificates are issued for names in the store key ${key}: see "raft-nginx cert list"`
}

export function notRenewedText(name: string): string {
  return `${name} cannot be renewed, because the cluster does not order it from a CA: import a newer certificate, or use "cert add"`
}
