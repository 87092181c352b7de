/** Defines the messages about certificates between the agent and the compiler. */
import { hash } from 'node:crypto'
import { z } from 'zod'
import { CERTIFICATES_MAX } from '../store.ts'

export const storedPair = z.object({
  name: z.string(),
  chain: z.string(),
  encryptedKey: z.string(),
  storedAt: z.number(),
})
export type StoredPair = z.infer<typeof storedPair>

/**
 * The agent's message to the compiler. The private keys stay encrypted: the compiler reads the key
 * file itself.
 */
export const content = z.object({
  keyFile: z.string(),
  keyId: z.string(),
  /** The thumbprint of the account key, or null if the cluster uses no ACME CA. */
  account: z
    .string()
    .regex(/^[\w-]{43}$/)
    .nullable(),
  certificates: z.array(storedPair).max(CERTIFICATES_MAX),
})
export type Content = z.infer<typeof content>

/** The compiler's report on the generation that nginx runs. */
export const generationReport = z.object({
  /** The fingerprints of the generation's certificates. */
  served: z.array(z.string()),
  /**
   * Pairs of host name and fingerprint for the servers that read their certificate from a file.
   * nginx's memory cannot replace such a certificate.
   */
  fixed: z.array(z.tuple([z.string(), z.string()])),
  /** Whether any server of this nginx takes certificates from the store. */
  isUsed: z.boolean(),
  reload: z.enum(['auto', 'manual']),
  problem: z.string().nullable(),
  /** Two `siteDigest` values for each site with TLS: one of its id, and one of all its names. */
  sites: z.array(z.string()).optional(),
})
export type GenerationReport = z.infer<typeof generationReport>

/** Returns a digest that replaces a site's names in reports, because anybody may read those. */
export function siteDigest(names: readonly string[]): string {
  return hash('sha256', [...new Set(names)].sort().join(' '), 'base64url').slice(0, 12)
}
