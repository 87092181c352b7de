/**
 * Checks for `cert import` whether TLS clients would accept a certificate from a server: it must be
 * valid now, and its extensions must allow that use (RFC 5280, 4.2.1). The texts are worded for the
 * operator.
 */
import type { X509Certificate } from 'node:crypto'
import {
  KeyUsageFlags,
  KeyUsagesExtension,
  X509Certificate as Parsed,
} from '../../../lib/os/x509.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { isRoot, quotedSubjectName } from './chain.ts'

/** The object identifier of the extended key usage `serverAuth`. */
const SERVER_AUTH = '1.3.6.1.5.5.7.3.1'
const PURPOSES: Readonly<Record<string, string>> = {
  '1.3.6.1.5.5.7.3.2': 'TLS clients',
  '1.3.6.1.5.5.7.3.3': 'signing code',
  '1.3.6.1.5.5.7.3.4': 'e-mail',
}
/** This extension marks a precertificate (RFC 6962, 3.1). */
const POISON = '1.3.6.1.4.1.11129.2.4.3'
const HANDSHAKE_USAGES =
  KeyUsageFlags.digitalSignature | KeyUsageFlags.keyEncipherment | KeyUsageFlags.keyAgreement
const CLOCK_SKEW_MS = 60_000

export function isValidAt({ validFrom, validTo }: X509Certificate, now: number): boolean {
  return Date.parse(validFrom) <= now + CLOCK_SKEW_MS && now < Date.parse(validTo)
}

/** Says why a certificate is not valid now: it has expired, or is not valid yet. */
export function whyNotValidAt({ validFrom, validTo }: X509Certificate, now: number): string {
  const time = (text: string): string => new Date(text).toISOString()
  return Date.parse(validTo) <= now
    ? `expired at ${time(validTo)}`
    : `is not valid before ${time(validFrom)}`
}

/** Returns why a server cannot use the certificate, or null if it can. */
export function whyUnfit(leaf: X509Certificate, now: number): string | null {
  if (!isValidAt(leaf, now)) return `the certificate ${whyNotValidAt(leaf, now)}`

  const parsed = parsedOrNull(() => new Parsed(leaf.raw))
  const usages = parsedOrNull(() => parsed?.getExtension(KeyUsagesExtension)?.usages)
  const allowsHandshakes = typeof usages !== 'number' || (usages & HANDSHAKE_USAGES) !== 0

  // `openssl req -x509` marks every certificate as a CA, even a server's. The CA flag is therefore
  // tolerated if the certificate has a host name and allows handshakes.
  const hasHost =
    /(^|, )DNS:/.test(leaf.subjectAltName ?? '') || /^CN=(\S+\.\S+|localhost)$/m.test(leaf.subject)
  if (leaf.ca && !(hasHost && allowsHandshakes)) {
    return `the private key belongs to ${quotedSubjectName(leaf)}, which is the certificate of a CA, not of a server`
  }

  // Despite its name, Node's `keyUsage` lists the extended key usages.
  const purposes: readonly string[] | undefined = leaf.keyUsage
  if (purposes !== undefined && !purposes.includes(SERVER_AUTH)) {
    const named = purposes.map(id => PURPOSES[id] ?? id).join(', ')
    return `the certificate is not for servers: its extended key usage is ${named}, and lacks serverAuth`
  }
  if (!allowsHandshakes)
    return 'the certificate is not for servers: its key usage lacks digitalSignature'

  if (parsedOrNull(() => parsed?.getExtension(POISON))) {
    return 'this is a precertificate from a transparency log, which clients refuse: get the certificate from the CA'
  }
  return null
}

/**
 * Warns if a certificate that has passed `whyUnfit` is marked as a CA. A self-signed certificate
 * gets no warning: it is a placeholder, which no browser accepts anyway.
 */
export function strictWarningsOf(leaf: X509Certificate): string[] {
  if (!leaf.ca || isRoot(leaf)) return []
  return [
    `${quotedSubjectName(leaf)} is marked as the certificate of a CA (CA:TRUE), which some clients refuse from a server`,
  ]
}
