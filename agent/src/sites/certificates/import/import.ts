/**
 * Turns the files of `cert import` into a checked chain with its private key. The command runs this
 * on the operator's files. The leader runs it again on the PEM in the request, and can then add a
 * missing intermediate from the stored certificates.
 *
 *     contents.ts, containers.ts   parse the file formats
 *     chain.ts                     finds its issuers
 *
 * What must never happen: a chain that clients accept is replaced by one that they refuse; a part
 * of the input is left out without a warning. Import this file on demand, because its libraries
 * are large.
 */

import type { KeyObject, X509Certificate } from 'node:crypto'
import { keyText } from '../../../lib/os/key-pairs.ts'
import {
  KeyUsageFlags,
  KeyUsagesExtension,
  X509Certificate as Parsed,
} from '../../../lib/os/x509.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { certificatesIn, type KeyPair, readKeyPair } from '../pem.ts'
import { buildChain, isAnchored, isIssuedBy, isRoot, quotedName } from './chain.ts'
import { type Contents, contentsOf, IMPORT_CERTIFICATES_MAX, type InputFile } from './contents.ts'

/** The result of an import. `pair` is the certificate chain with its private key. */
export interface Import {
  readonly pair: KeyPair
  readonly warnings: readonly string[]
}

export interface ParsedImport extends Import {
  /** The warnings that become errors in strict mode (see platform/strict.ts). */
  readonly strictWarnings: readonly string[]
}

/**
 * The warnings for one file list at most this many unused certificates, and this many labels of
 * unused PEM blocks.
 */
const NAMED_MAX = 3

/**
 * Finds the private key, its certificate and the chain in the files, and warns of what is unused.
 * @throws Error for the operator
 */
export function readImport(
  files: readonly InputFile[],
  now: number,
  passphrase?: string,
): ParsedImport {
  const contents = files.map(file => contentsOf(file, passphrase))
  const all = contents.flatMap(({ certificates }) => certificates)
  if (all.length > IMPORT_CERTIFICATES_MAX)
    throw new Error(`there are more than ${IMPORT_CERTIFICATES_MAX} certificates`)
  if (all.length === 0)
    throw new Error(`there is no certificate (BEGIN CERTIFICATE)${otherBlockHint(contents)}`)

  const key = onlyKey(contents)
  const leaf = leafFor(key, all, now)
  const valid = all.filter(certificate => isValidAt(certificate, now))
  const chain = buildChain(leaf, valid)
  // The chain was built only from valid certificates. If it has no intermediate although the files
  // contain the leaf's issuer, that issuer has expired or is not valid yet.
  const invalidIssuer = all.find(
    certificate => isIssuedBy(leaf, certificate) && !isRoot(certificate),
  )
  if (chain.length === 1 && invalidIssuer !== undefined) {
    throw new Error(
      `the intermediate certificate ${quotedName(invalidIssuer.subject)} ${whyNotValidAt(invalidIssuer, now)}: get the current one from the CA`,
    )
  }

  const pair = readKeyPair(chain.join('') + keyText(key))
  const warnings = contents.flatMap(content => unusedPartWarnings(content, chain, now))
  if (!/(^|, )DNS:/.test(leaf.subjectAltName ?? '')) {
    warnings.push('the certificate has no subject alternative name, so browsers refuse it')
  }
  return { pair, warnings, strictWarnings: strictWarningsOf(leaf) }
}

/**
 * Reads the PEM of an API request. The agent calls this function in a worker thread, because some
 * input takes very long to parse, such as PKCS #12 with a high iteration count.
 */
export function readPem(pem: string, now: number): ParsedImport {
  return readImport([{ name: 'pem', bytes: Buffer.from(pem) }], now)
}

/**
 * Adds missing intermediates from the stored certificates, as a renewal often comes without them.
 * @param stored the chains of all certificates
 * @param replaced the chains that are served now for the names of the imported certificate
 * @throws Error if a replaced chain has an intermediate, but the imported chain still lacks one
 */
export function withStoredIntermediates(
  { pair, warnings }: Import,
  { stored, replaced }: Readonly<Record<'stored' | 'replaced', readonly string[]>>,
  now: number,
): Import {
  const given = certificatesIn(pair.chain)
  const [leaf] = given
  // A chain is complete if it has a root, or a certificate that a public root has signed.
  if (leaf === undefined || given.some(isAnchored)) return { pair, warnings }

  const known = intermediatesIn(stored).filter(certificate => isValidAt(certificate, now))
  const chain = buildChain(leaf, [
    ...given,
    ...known.filter(certificate => given.every(present => present.subject !== certificate.subject)),
  ])
  const added = chain
    .filter(certificate => !given.includes(certificate))
    .map(({ subject }) => quotedName(subject))
  if (added.length > 0) {
    const text = `the intermediate certificate ${added.join(', ')} was missing, and is taken from a stored chain`
    return { pair: readKeyPair(chain.join('') + keyText(pair.key)), warnings: [...warnings, text] }
  }

  const missing = missingIssuerOf(pair)
  if (missing === null) {
    const isShorter = replaced.some(old => intermediatesIn([old]).length >= given.length)
    const text =
      'the chain has fewer intermediates than the one that it replaces: check that none is missing'
    return { pair, warnings: isShorter ? [...warnings, text] : warnings }
  }

  if (intermediatesIn(replaced).length === 0) return { pair, warnings: [...warnings, missing] }
  throw new Error(
    `${missing}. Nothing was imported: the stored certificate has its intermediate, and is kept`,
  )
}

/**
 * Returns a message about a missing issuer, or null if the chain has its certificate's issuer or
 * needs none.
 */
export function missingIssuerOf({ chain }: KeyPair): string | null {
  const [leaf, issuer] = certificatesIn(chain)
  if (leaf === undefined || issuer !== undefined || isAnchored(leaf)) return null
  const url = /^CA Issuers - URI:(https?:\/\/[!-~]{1,200})$/m.exec(leaf.infoAccess ?? '')?.[1]
  const source = url ?? 'chain.pem, fullchain.pem or the CA bundle'
  return `the issuer ${quotedName(leaf.issuer)} is missing: unless it is a root, clients refuse the certificate without that intermediate. Give the issuer's certificate too (${source})`
}

function intermediatesIn(chains: readonly string[]): X509Certificate[] {
  const blocks = new Set(chains.flatMap(chain => chain.split(/(?=-----BEGIN)/).slice(1)))
  return [...blocks].flatMap(certificatesIn).filter(certificate => !isRoot(certificate))
}

/**
 * Returns a suffix for the error about a missing certificate or key. It says what a file contains
 * instead, such as a certificate request. `others` has the labels of the PEM blocks that are
 * neither certificates nor keys.
 */
function otherBlockHint(contents: readonly Contents[]): string {
  const found = contents.find(({ others: otherLabels }) => otherLabels.length > 0)
  return found ? `: ${found.file} has a ${found.others[0]?.toLowerCase()}` : ''
}

function onlyKey(contents: readonly Contents[]): KeyObject {
  const [key, ...others] = contents.flatMap(({ keys }) => keys)
  if (key === undefined)
    throw new Error(`there is no private key (BEGIN PRIVATE KEY)${otherBlockHint(contents)}`)
  if (others.every(other => other.equals(key))) return key
  throw new Error('there are several private keys: import one certificate at a time')
}

/**
 * Among the usable certificates that match the key, picks the one that expires last. Several may
 * match, since a renewal can reuse a key.
 */
function leafFor(key: KeyObject, all: readonly X509Certificate[], now: number): X509Certificate {
  const matching = all
    .filter(certificate => certificate.checkPrivateKey(key))
    .sort((a, b) => Date.parse(b.validTo) - Date.parse(a.validTo))
  // `whyUnfit` returns null if a server can use the certificate now.
  const leaf = matching.find(certificate => whyUnfit(certificate, now) === null)
  if (leaf !== undefined) return leaf
  throw new Error(
    (matching[0] && whyUnfit(matching[0], now)) ??
      'the private key does not belong to the certificate; check that both files are from the same order',
  )
}

function unusedPartWarnings(
  { file, certificates, keys, others: otherLabels }: Contents,
  chain: readonly X509Certificate[],
  now: number,
): string[] {
  const unused = certificates.filter(certificate =>
    chain.every(link => !link.raw.equals(certificate.raw)),
  )
  const reason = (certificate: X509Certificate): string =>
    isValidAt(certificate, now) ? 'is not part of the chain' : whyNotValidAt(certificate, now)
  const isEmpty = certificates.length + keys.length + otherLabels.length === 0
  return [
    ...unused
      .slice(0, NAMED_MAX)
      .map(certificate => `${quotedName(certificate.subject)}, which ${reason(certificate)}`),
    ...(unused.length > NAMED_MAX ? [`${unused.length - NAMED_MAX} further certificates`] : []),
    ...[...new Set(otherLabels)].slice(0, NAMED_MAX).map(label => `the ${label.toLowerCase()}`),
    ...(isEmpty ? ['all, since it has no certificate or key'] : []),
  ].map(what => `left out of ${file}: ${what}`)
}

// Checks for `cert import` whether TLS clients would accept a certificate from a server: it must be
// valid now, and its extensions must allow that use (RFC 5280, 4.2.1). The texts are worded for the
// operator.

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

function isValidAt({ validFrom, validTo }: X509Certificate, now: number): boolean {
  return Date.parse(validFrom) <= now + CLOCK_SKEW_MS && now < Date.parse(validTo)
}

/** Says why a certificate is not valid now: it has expired, or is not valid yet. */
function whyNotValidAt({ validFrom, validTo }: X509Certificate, now: number): string {
  const time = (text: string): string => new Date(text).toISOString()
  return Date.parse(validTo) <= now
    ? `expired at ${time(validTo)}`
    : `is not valid before ${time(validFrom)}`
}

/** Returns why a server cannot use the certificate, or null if it can. */
function whyUnfit(leaf: X509Certificate, now: number): string | null {
  if (!isValidAt(leaf, now)) return `the certificate ${whyNotValidAt(leaf, now)}`

  const parsed = parsedOrNull(() => new Parsed(leaf.raw))
  const usages = parsedOrNull(() => parsed?.getExtension(KeyUsagesExtension)?.usages)
  const allowsHandshakes = typeof usages !== 'number' || (usages & HANDSHAKE_USAGES) !== 0

  // `openssl req -x509` marks every certificate as a CA, even a server's. The CA flag is therefore
  // tolerated if the certificate has a host name and allows handshakes.
  const hasHost =
    /(^|, )DNS:/.test(leaf.subjectAltName ?? '') || /^CN=(\S+\.\S+|localhost)$/m.test(leaf.subject)
  if (leaf.ca && !(hasHost && allowsHandshakes)) {
    return `the private key belongs to ${quotedName(leaf.subject)}, which is the certificate of a CA, not of a server`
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
function strictWarningsOf(leaf: X509Certificate): string[] {
  if (!leaf.ca || isRoot(leaf)) return []
  return [
    `${quotedName(leaf.subject)} is marked as the certificate of a CA (CA:TRUE), which some clients refuse from a server`,
  ]
}
