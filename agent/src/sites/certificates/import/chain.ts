/**
 * Builds the certificate chain that a server sends: its own certificate (the leaf), then the
 * intermediates that lead to a root. It is used for imported and for ordered certificates, whose
 * PEM blocks may come in any order.
 */
import { X509Certificate } from 'node:crypto'
import { rootCertificates } from 'node:tls'

const CHAIN_MAX = 16

let publicRoots: readonly X509Certificate[] | null = null

/**
 * Whether `issuer` has signed `child`. It checks the signature as well as the name, because CAs
 * keep their name when they change their key.
 */
export function isIssuedBy(child: X509Certificate, issuer: X509Certificate): boolean {
  return child.checkIssued(issuer) && child.verify(issuer.publicKey)
}

export function isRoot(certificate: X509Certificate): boolean {
  return certificate.subject === certificate.issuer && certificate.verify(certificate.publicKey)
}

/**
 * Whether a chain can end here: the certificate is a root, or a root known to Node has signed it.
 */
export function isAnchored(certificate: X509Certificate): boolean {
  if (isRoot(certificate)) return true
  publicRoots ??= rootCertificates.map(pem => new X509Certificate(pem))
  return publicRoots.some(root => isIssuedBy(certificate, root))
}

/**
 * Returns the leaf, then its issuers in order. An issuer occurs twice if two roots have
 * cross-signed it.
 */
export function buildChain(
  leaf: X509Certificate,
  all: readonly X509Certificate[],
): X509Certificate[] {
  const chain = new Map([[leaf.fingerprint256, leaf]])
  // Iterating over a map also visits the entries that are added meanwhile.
  for (const child of chain.values()) {
    for (const candidate of all) {
      const canAdd = chain.size < CHAIN_MAX && !chain.has(candidate.fingerprint256)
      if (canAdd && isIssuedBy(child, candidate)) chain.set(candidate.fingerprint256, candidate)
    }
  }
  return [...chain.values()]
}

/**
 * For messages: returns the quoted common name of a subject or an issuer, or else the whole name. A certificate may have no subject at all.
 */
export function quotedName(name: string | undefined = ''): string {
  return JSON.stringify((/^CN=(.*)/m.exec(name)?.[1] ?? name.replaceAll('\n', ', ')).slice(0, 100))
}
