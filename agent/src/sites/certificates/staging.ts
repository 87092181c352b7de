/**
 * Recognises well-known ACME CAs by their directory URL, and chooses the default CA. It also guards
 * against staging CAs: test CAs whose certificates no browser trusts. A staging certificate must
 * never replace a "live" one, which is valid and comes from a real CA.
 */

import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { bestCertificateByHost, certificateForHost } from './choice.ts'
import { certificatesIn } from './pem.ts'
import {
  type Certificate,
  INTERNAL_CA,
  issuedCertificates,
  type State,
  type WantedCertificate,
} from './store.ts'

export const LETS_ENCRYPT = 'https://acme-v02.api.letsencrypt.org/directory'
const LETS_ENCRYPT_STAGING = 'https://acme-staging-v02.api.letsencrypt.org/directory'

/** The staging hosts of Let's Encrypt, Google Trust Services and Buypass. */
const STAGING_HOSTS =
  /^(acme-staging[\w-]*\.api\.letsencrypt\.org|.*\.test-api\.pki\.goog|api\.test4\.buypass\.no)\.?$/
const STAGING_ISSUERS = /\(STAGING\)|^Fake LE /

/** The hosts of Let's Encrypt, Google Trust Services, ZeroSSL, Buypass, SSL.com and Actalis. */
const PUBLIC_HOSTS =
  /(^|\.)(letsencrypt\.org|pki\.goog|zerossl\.com|buypass\.(com|no)|ssl\.com|actalis\.com)\.?$/

export function isPublicCa(directory: string): boolean {
  return PUBLIC_HOSTS.test(URL.parse(directory)?.hostname ?? '')
}

/** Returns the URL of a CA's terms, or null if the CA has none or has not been asked yet. */
export function termsOf({ accounts }: State, directory: string): string | null {
  const isLetsEncrypt = [LETS_ENCRYPT, LETS_ENCRYPT_STAGING].includes(directory)
  const wellKnown = isLetsEncrypt ? 'https://letsencrypt.org/repository/' : null
  return accounts.get(directory)?.terms ?? wellKnown
}

export function isStaging(directory: string): boolean {
  return STAGING_HOSTS.test(URL.parse(directory)?.hostname ?? '')
}

/** Returns the directory that a trial order for this CA uses. */
export function trialDirectory(directory: string): string {
  const isLetsEncrypt = new URL(directory).hostname === new URL(LETS_ENCRYPT).hostname
  return isLetsEncrypt ? LETS_ENCRYPT_STAGING : directory
}

/**
 * Returns the CA that an operator has chosen last, or else Let's Encrypt. A staging CA is returned
 * only if operators have chosen no other.
 */
export function defaultDirectory({ authorities }: Pick<State, 'authorities'>): string {
  // `authorities` are the stored CAs. `isOfSites` marks those that only sites have chosen.
  const chosen = [...authorities.values()].filter(({ isOfSites }) => !isOfSites)
  const latestFirst = chosen.sort((a, b) => b.usedAt - a.usedAt)
  const all = latestFirst.map(({ directory }) => directory)
  return all.find(directory => !isStaging(directory)) ?? all[0] ?? LETS_ENCRYPT
}

/**
 * Returns why a staging certificate must not be stored, or null if it may be.
 * @param issuer the new certificate's issuer, once it is known. The issuer's name identifies a
 * staging CA even if the directory URL is not a known one
 */
export function stagingConflict(
  state: State,
  { names, settings: { directory } }: WantedCertificate,
  issuer = '',
): string | null {
  if (!isStaging(directory) && !STAGING_ISSUERS.test(issuer)) return null

  const certificatesByHost = bestCertificateByHost(issuedCertificates(state), clusterClock.ms())
  // The new certificate would replace the one that is stored under its first name, and those that
  // visitors get for its names now.
  const displaced = [
    names[0],
    ...names.map(host => certificateForHost(certificatesByHost, host)?.name),
  ]
  const live = displaced.find(name => isLive(state.certificates.get(name ?? '')))
  if (live === undefined) return null
  return `${directory} is a staging CA, which browsers do not trust, and its certificate would replace the live one of ${live}. To try it, use "raft-nginx cert add --trial"; to replace that certificate, first "raft-nginx cert remove ${live}"`
}

function isLive(certificate: Certificate | undefined): boolean {
  if (!certificate?.issued) return false
  const { issuer, notAfter, chain, directory, origin } = certificate.issued
  // Browsers do not trust the internal CA either.
  if (notAfter <= clusterClock.ms() || STAGING_ISSUERS.test(issuer) || directory === INTERNAL_CA)
    return false
  if (origin === 'imported') {
    const [leaf] = certificatesIn(chain)
    // A self-signed certificate is only a placeholder.
    return leaf?.issuer !== leaf?.subject
  }

  // A record in the format of 1.1.0 does not name the issuing CA, so the CA that is set for
  // renewals (in `wanted`) is used instead. An operator may have changed that CA to a staging CA
  // since the order. So a certificate that names Let's Encrypt as its issuer counts as live in any
  // case.
  const source = directory ?? certificate.wanted?.settings.directory ?? ''
  return !isStaging(source) || issuer.startsWith("Let's Encrypt")
}
