/** The JSON of `/v1/apply/tls` and `/v1/export`. */
import { z } from 'zod'
import type { Json } from '../../lib/json-type.ts'
import { siteName, siteSchema } from '../../platform/sites/site.ts'

export const TLS_PATH = '/v1/apply/tls'
/** Each may have 64 KiB of roots, and 100 names. */
export const TLS_SITES_MAX = 10

const site = siteSchema
  .pick({ aliases: true, tls: true, acme: true, off: true })
  .extend({ name: siteName })

export const tlsQuestion = z.strictObject({
  sites: z.array(site).max(TLS_SITES_MAX),
  preview: z.boolean().optional().describe('Only check.'),
})

export const tlsFaults = z.strictObject({
  faults: z.array(z.strictObject({ name: z.string(), fault: z.string() })),
})

export const exportedFile = z.strictObject({
  text: z.string().describe('YAML'),
  notes: z.array(z.string()),
})

export type TlsQuestion = z.output<typeof tlsQuestion>
export type TlsFaults = Json<typeof tlsFaults>
