/** Finds the issuers that a server has to send with its certificate. */
import { X509Certificate } from 'node:crypto'
import { rootCertificates } from 'node:tls'

const CHAIN_MAX = 16

let publicRoots: readonly X509Certificate[] | null = null

/**
 * Checks the signature as well as the name, because CAs keep their name when they change their key.
 */
export function isIssuedBy(child: X509Certificate, issuer: X509Certificate): boolean {
  return child.checkIssued(issuer) && child.verify(issuer.publicKey)
}

export function isRoot(certificate: X509Certificate): boolean {
  return certificate.subject === certificate.issuer && certificate.verify(certificate.publicKey)
}

/** Whether clients need no further certificate, as far as the roots that come with Node tell. */
export function isAnchored(certificate: X509Certificate): boolean {
  if (isRoot(certificate)) return true
  publicRoots ??= rootCertificates.map(pem => new X509Certificate(pem))
  return publicRoots.some(root => isIssuedBy(certificate, root))
}

/**
 * Returns the leaf, then its issuers in order. An issuer may be there twice, signed by different
 * roots.
 */
export function chainFrom(
  leaf: X509Certificate,
  all: readonly X509Certificate[],
): X509Certificate[] {
  const chain = new Map([[leaf.fingerprint256, leaf]])
  for (const child of chain.values()) {
    for (const each of all) {
      const isWanted = chain.size < CHAIN_MAX && !chain.has(each.fingerprint256)
      if (isWanted && isIssuedBy(child, each)) chain.set(each.fingerprint256, each)
    }
  }
  return [...chain.values()]
}

export function titleOf({ subject }: X509Certificate): string {
  return quotedName(subject)
}

export function issuerOf({ issuer }: X509Certificate): string {
  return quotedName(issuer)
}

/**
 * Returns the quoted common name, or else the whole name. A certificate may have no subject at all.
 */
function quotedName(name: string | undefined = ''): string {
  return JSON.stringify((/^CN=(.*)/m.exec(name)?.[1] ?? name.replaceAll('\n', ', ')).slice(0, 100))
}
