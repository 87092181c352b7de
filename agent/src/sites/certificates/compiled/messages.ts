/**
 * Defines the two messages about certificates between an agent and the compiler on its host. The
 * agent sends the stored certificates (`certificateContent`). The compiler writes them into a
 * generation of nginx's files, and reports what nginx then runs (`generationReport`).
 */
import { hash } from 'node:crypto'
import { z } from 'zod'
import { CERTIFICATES_MAX } from '../store.ts'

/** A certificate chain with its encrypted private key. */
export const storedPair = z.object({
  name: z.string(),
  chain: z.string(),
  encryptedKey: z.string(),
  storedAt: z.number(),
})
export type StoredPair = z.infer<typeof storedPair>

/**
 * The agent's message to the compiler. The private keys stay encrypted: the compiler itself reads
 * the "key file", the local file with the keys that decrypt them.
 */
export const certificateContent = z.object({
  /** The path of the key file, whose key with the id `keyId` decrypts the private keys. */
  keyFile: z.string(),
  keyId: z.string(),
  /** The thumbprint of the ACME account key, or null if the cluster uses no ACME CA. */
  account: z
    .string()
    .regex(/^[\w-]{43}$/)
    .nullable(),
  certificates: z.array(storedPair).max(CERTIFICATES_MAX),
})
export type CertificateContent = z.infer<typeof certificateContent>

/** The compiler's report on the generation that nginx runs. */
export const generationReport = z.object({
  /** The fingerprints of the generation's certificates. */
  served: z.array(z.string()),
  /**
   * The host name and the fingerprint for each `server` block that reads its certificate from a
   * file. Only a reload replaces such a certificate; a newer one in shared memory has no effect.
   */
  fixed: z.array(z.tuple([z.string(), z.string()])),
  /** Whether any `server` block of this nginx takes certificates from the store. */
  isUsed: z.boolean(),
  /** Whether the compiler reloads nginx by itself, or an operator must do so. */
  reload: z.enum(['auto', 'manual']),
  problem: z.string().nullable(),
  /**
   * The sites with TLS that nginx runs. Each site has two `siteDigest` values here: the digest of
   * its id, and the digest of all its names.
   */
  sites: z.array(z.string()).optional(),
})
export type GenerationReport = z.infer<typeof generationReport>

/**
 * Returns a digest of a site's names. Reports carry it in place of the names, because anybody may
 * read a report.
 */
export function siteDigest(names: readonly string[]): string {
  return hash('sha256', [...new Set(names)].sort().join(' '), 'base64url').slice(0, 12)
}
