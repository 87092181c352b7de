/**
 * Formats which gateways serve a certificate, for `cert list`, `cert show` and the web page. This
 * file imports nothing from Node, so that the page can use it.
 */
import { thousands } from '../../lib/pure/format.ts'
import type { CertificateInfo } from './api-types.ts'

/**
 * Returns a text such as `gw1 gw2, 998 of 1,000 edges`, or an empty string if nobody serves the
 * certificate.
 * @param separator the text between members
 */
export function servedText({ servedBy, edges }: CertificateInfo, separator: string): string {
  const { of: total = 0, lacking = 0 } = edges ?? {}
  const edgesText = total > 0 && `${thousands(total - lacking)} of ${thousands(total)} edges`
  return [servedBy.join(separator), edgesText].filter(Boolean).join(', ')
}
