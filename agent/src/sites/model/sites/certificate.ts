/** What the feature of sites and the page know of a site's certificate. `sites/certificates/sites/` provides it. */
import { z } from 'zod'
import type { Json } from '../../../lib/pure/json-type.ts'
import type { FieldError } from '../../../types/field-errors.ts'
import type { Site } from './site.ts'

const textOrNull = z.string().nullable()

export const siteCertificate = z
  .strictObject({
    state: z
      .enum(['off', 'waiting', 'ordering', 'failed', 'partial', 'valid'])
      .describe(
        'valid: every name has a certificate; partial: some have. waiting: for the gateways to answer challenges.',
      ),
    source: z.enum(['off', 'acme', 'internal', 'imported']).describe('internal: the internal CA.'),
    name: textOrNull.describe('Of the certificate, as `cert list` shows it.'),
    issuer: textOrNull,
    expires: textOrNull,
    daysLeft: z.int().nullable(),
    directory: textOrNull.describe('URL of the ACME directory.'),
    terms: textOrNull.describe("URL of that CA's terms, which apply."),
    uncovered: z.array(z.string()).describe('Names without a valid certificate.'),
    error: textOrNull.describe('Why the last attempt has failed, also beside a valid certificate.'),
    nextAttempt: textOrNull,
    summary: z.string().describe('All of this in one line.'),
  })
  .meta({ id: 'SiteCertificate' })

export type SiteCertificate = Json<typeof siteCertificate>

/** The part of a site that decides its certificate. */
export type SiteTls = Pick<Site, 'aliases' | 'tls' | 'acme' | 'off'>

/** External account binding. It is used once, and never stored. */
export const accountBinding = z.strictObject({
  kid: z.string().min(1),
  hmacKey: z.string().regex(/^[\w+/-]+=*$/, 'must be in base64url'),
})
export type AccountBinding = z.output<typeof accountBinding>

export interface SiteCertificates {
  /** Call it once before `stateOf` and `fault`, which read only memory. On the leader it waits for the internal CA. */
  refresh(): Promise<void>
  stateOf(id: string, site: SiteTls): SiteCertificate
  /**
   * Why the site cannot have the TLS that it asks for; null if it can. For a preview too.
   * @param isLimited the caller is no admin, and so may not choose a CA
   */
  fault(id: string, site: SiteTls, isLimited: boolean): FieldError | null
  /**
   * On the leader, after `fault` and before the write: makes the key file, the internal CA, or the account at a CA that the site names.
   * @returns why that has failed; null if it has not
   */
  prepare(id: string, site: SiteTls, binding?: AccountBinding): Promise<FieldError | null>
  /** On the leader, before a site is removed: its certificate becomes the operator's, and is renewed as before. */
  keep(id: string): Promise<void>
  /** The edges that get a certificate only because of this site. `keep` does not keep it for them. */
  edgesDependingOn(id: string): Promise<string[]>
}
