/** Who serves a certificate, for commands and the page. Imports nothing of Node. */
import { countText } from '../../platform/edges/in-force.ts'
import type { CertificateInfo } from './api-types.ts'

/** Such as `gw1 gw2, 998 of 1,000 edges`; empty if nobody does. @param separator between members */
export function servedText({ servedBy, edges }: CertificateInfo, separator: string): string {
  const { of = 0, lacking = 0 } = edges ?? {}
  const count = of > 0 && `${countText(of - lacking)} of ${countText(of)} edges`
  return [servedBy.join(separator), count].filter(Boolean).join(', ')
}
