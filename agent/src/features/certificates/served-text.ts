/**
 * Says who serves a certificate, for commands and the page. This file imports nothing from Node.
 */
import { thousands } from '../../lib/thousands.ts'
import type { CertificateInfo } from './api-types.ts'

/**
 * Returns a text such as `gw1 gw2, 998 of 1,000 edges`, or an empty string if nobody serves the
 * certificate.
 * @param separator the text between members
 */
export function servedText({ servedBy, edges }: CertificateInfo, separator: string): string {
  const { of = 0, lacking = 0 } = edges ?? {}
  const count = of > 0 && `${thousands(of - lacking)} of ${thousands(of)} edges`
  return [servedBy.join(separator), count].filter(Boolean).join(', ')
}
