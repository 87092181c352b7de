/**
 * A site check for the options that name trusted CAs: `clientCertificates.ca` and `serverTls.ca`.
 * nginx accepts a certificate only if its chain ends in a valid, self-signed root from that option.
 * An intermediate CA alone is not enough, although nginx loads it without complaint.
 */
import { X509Certificate } from 'node:crypto'
import { clusterClock } from '../../../lib/os/cluster-clock.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { locationsOf } from '../../model/sites/parts.ts'
import { isServing, type Remark, type SiteCheck } from './site-check.ts'

const PEM_BLOCK = /-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g

export const ROOT_CHECK: SiteCheck = {
  reason: 'CA_WITHOUT_ROOT',
  severity: 'warn',
  isLoss: isServing,
  *check({ spec }) {
    yield* remarksOn(spec.clientCertificates?.ca, 'clientCertificates.ca', 'visitors')
    for (const [prefix, { serverTls }] of locationsOf(spec))
      if (serverTls?.verify !== false)
        yield* remarksOn(serverTls?.ca, `${prefix}serverTls.ca`, 'backends')
  },
}

function remarksOn(pem: string | undefined, field: string, holders: string): Remark[] {
  // The renderer reports damaged certificates.
  const certificates = (pem?.match(PEM_BLOCK) ?? []).flatMap(
    block => parsedOrNull(() => new X509Certificate(block.replace(/^[ \t]+/gm, ''))) ?? [],
  )
  const subjects = new Set(certificates.map(({ subject }) => subject))
  const roots = certificates.filter(({ subject, issuer }) => subject === issuer)
  // A root may be accompanied by a copy that another CA has cross-signed.
  const orphan = certificates.find(
    ({ subject, issuer }) => !subjects.has(issuer) && roots.every(root => root.subject !== subject),
  )
  if (orphan)
    return [
      {
        field,
        message: `${nameOf(orphan.subject)} is not self-signed, and its issuer ${nameOf(orphan.issuer)} is missing, so nginx refuses its ${holders}`,
        remedy: 'add the certificates of the issuers to the file, up to the root',
      },
    ]

  const [root] = roots
  if (root === undefined || roots.some(({ validTo }) => Date.parse(validTo) > clusterClock.ms()))
    return []
  const message = `the root ${nameOf(root.subject)} has expired, so nginx refuses all ${holders}`
  return [{ field, message, remedy: 'give the current root' }]
}

/** Node gives no name for a certificate with an empty subject. */
function nameOf(distinguishedName = ''): string {
  return JSON.stringify(distinguishedName.replaceAll('\n', ', ').slice(0, 100))
}
