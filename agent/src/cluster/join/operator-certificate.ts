/**
 * Provides the TLS certificate that an agent presents to the command line on its HTTP port (see
 * `server/http/operator-tls.ts`).
 *
 * The node's own certificate is not enough for that. A replica also has a certificate from the
 * cluster's CA, and keeps it after its removal. With that certificate it could pose as a voter, and
 * the command line would send it an admin's token. So a voter uses the CA's key to issue itself a
 * second certificate, with the name `VOTER_URI`, and the command line accepts only certificates
 * with that name. The private key of that certificate exists only in this process. A node without
 * the CA's key presents its own certificate.
 */

import { createSecureContext, type SecureContext } from 'node:tls'
import { createKeyPair, keyText } from '../../lib/os/key-pairs.ts'
import type { Config } from '../../platform/settings/config.ts'
import type { OperatorCertificate } from '../../server/http/operator-tls.ts'
import { type Ca, caInPem, readCa, readCertificates } from './ca.ts'
import { signVoterCertificate } from './signing.ts'

/** The files are read again after this time, so that a handshake rarely costs a read. */
const REUSE_MS = 1000
const VERSION = { minVersion: 'TLSv1.3' } as const

/** Returns the source of the certificate for operators, or null if this agent has no `peer_tls`. */
export function operatorCertificateSource(config: Config): OperatorCertificate | null {
  if (config.peers?.kind !== 'certificates') return null

  // The TLS context is built again only when the certificate files have changed.
  let last: { source: string; context: SecureContext } | null = null
  const read = async (): Promise<SecureContext> => {
    // These are the node's own TLS files. `readCa` returns null if the node lacks the CA's key.
    const { ca, cert, key } = readCertificates(config)
    const clusterCa = readCa(config)
    // `source` joins the contents of those files, to notice a change.
    const source = `${ca}${cert}${clusterCa?.certificate}`
    if (last?.source === source) return last.context
    const presented = clusterCa === null ? { ca, cert, key } : issueVoterChain(clusterCa, cert)
    last = { source, context: createSecureContext({ ...VERSION, ...presented }) }
    return last.context
  }

  let current: { until: number; context: Promise<SecureContext> } | null = null
  return () => {
    if (current === null || performance.now() > current.until) {
      // While the files are being replaced they may not match each other, and reading them fails.
      // The last TLS context is then used.
      const context = read().catch(error => last?.context ?? Promise.reject(error))
      current = { until: performance.now() + REUSE_MS, context }
    }
    return current.context
  }
}

/**
 * Creates a voter's certificate for operators. The chain ends with the CA, because the command line
 * knows only the CA's fingerprint and needs the certificate itself.
 */
function issueVoterChain(ca: Ca, ownCertificate: string): { cert: string; key: string } {
  const key = keyText(createKeyPair().privateKey)
  return { cert: signVoterCertificate(caInPem(ca), ownCertificate, key) + ca.certificate, key }
}
