/** What the agent and the compiler tell each other about certificates. */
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

/** From the agent. The private keys stay encrypted: the compiler reads the key file itself. */
export const content = z.object({
  keyFile: z.string(),
  keyId: z.string(),
  /** thumbprint of the account key; null: the cluster has no CA */
  account: z
    .string()
    .regex(/^[\w-]{43}$/)
    .nullable(),
  certificates: z.array(storedPair).max(CERTIFICATES_MAX),
})
export type Content = z.infer<typeof content>

/** From the compiler, about the generation that nginx runs. */
export const generationReport = z.object({
  /** fingerprints of its certificates */
  served: z.array(z.string()),
  /** Host names whose servers have a certificate as a file, which nginx's memory cannot replace, and its fingerprint. */
  fixed: z.array(z.tuple([z.string(), z.string()])),
  /** whether any server of this nginx takes certificates from the store */
  isUsed: z.boolean(),
  reload: z.enum(['auto', 'manual']),
  problem: z.string().nullable(),
  /** `siteDigest` of each site with TLS: of its id, and of its names */
  sites: z.array(z.string()).optional(),
})
export type GenerationReport = z.infer<typeof generationReport>

/** Stands for the names of a site in reports, which anybody may read. */
export function siteDigest(names: readonly string[]): string {
  return hash('sha256', [...new Set(names)].sort().join(' '), 'base64url').slice(0, 12)
}
