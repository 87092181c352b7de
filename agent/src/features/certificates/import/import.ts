/**
 * Turns the files of `cert import` into what nginx serves. The command does that with its files, and the leader again with
 * the PEM of a request, where it also knows the stored certificates.
 *
 *     contents.ts, containers.ts   the formats
 *     purpose.ts                   whether the certificate is one for servers
 *     chain.ts                     its issuers
 *
 * What must never happen: a chain that clients accept is replaced by one that they refuse; something that was given is left
 * out without a word. Load this module on demand: its libraries are large.
 */
import type { KeyObject, X509Certificate } from 'node:crypto'
import { keyText } from '../../../os/key-pairs.ts'
import { certificatesIn, type KeyPair, readKeyPair } from '../pem.ts'
import { chainFrom, isAnchored, isIssuedBy, isRoot, issuerOf, titleOf } from './chain.ts'
import { type Contents, contentsOf, GIVEN_MAX, type InputFile } from './contents.ts'
import { isValidAt, lapseOf, strictWarningsOf, whyUnfit } from './purpose.ts'

export interface Import {
  readonly pair: KeyPair
  readonly warnings: readonly string[]
}

export interface ReadImport extends Import {
  /** The warnings that refuse the import in strict mode (see platform/strict.ts). */
  readonly strictWarnings: readonly string[]
}

const NAMED_MAX = 3

/** @throws Error for the operator */
export function readImport(
  files: readonly InputFile[],
  now: number,
  passphrase?: string,
): ReadImport {
  const contents = files.map(file => contentsOf(file, passphrase))
  const all = contents.flatMap(({ certificates }) => certificates)
  if (all.length > GIVEN_MAX) throw new Error(`there are more than ${GIVEN_MAX} certificates`)
  if (all.length === 0)
    throw new Error(`there is no certificate (BEGIN CERTIFICATE)${onlyText(contents)}`)
  const key = onlyKey(contents)
  const leaf = leafFor(key, all, now)
  const valid = all.filter(each => isValidAt(each, now))
  const chain = chainFrom(leaf, valid)
  const lapsed = all.find(each => isIssuedBy(leaf, each) && !isRoot(each))
  if (chain.length === 1 && lapsed !== undefined) {
    throw new Error(
      `the intermediate certificate ${titleOf(lapsed)} ${lapseOf(lapsed, now)}: get the current one from the CA`,
    )
  }
  const pair = readKeyPair(chain.join('') + keyText(key))
  const warnings = contents.flatMap(each => leftOutOf(each, chain, now))
  if (!/(^|, )DNS:/.test(leaf.subjectAltName ?? '')) {
    warnings.push('the certificate has no subject alternative name, so browsers refuse it')
  }
  return { pair, warnings, strictWarnings: strictWarningsOf(leaf) }
}

/**
 * Reads the PEM of an API request. This runs in the job thread, because the input decides how long
 * it takes, for example by the iteration count of PKCS #12.
 */
export function readPem(pem: string, now: number): ReadImport {
  return readImport([{ name: 'pem', bytes: Buffer.from(pem) }], now)
}

/**
 * Adds missing intermediates from the stored certificates, as a renewal often comes without them.
 * @param stored the chains of all certificates
 * @param replaced the chains whose visitors would get the new certificate
 * @throws Error if these visitors would lose their intermediate
 */
export function completed(
  { pair, warnings }: Import,
  { stored, replaced }: Readonly<Record<'stored' | 'replaced', readonly string[]>>,
  now: number,
): Import {
  const given = certificatesIn(pair.chain)
  const [leaf] = given
  if (leaf === undefined || given.some(isAnchored)) return { pair, warnings }
  const known = intermediatesIn(stored).filter(each => isValidAt(each, now))
  const chain = chainFrom(leaf, [
    ...given,
    ...known.filter(each => given.every(own => own.subject !== each.subject)),
  ])
  const added = chain.filter(each => !given.includes(each)).map(titleOf)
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
  return `the issuer ${issuerOf(leaf)} is missing: unless it is a root, clients refuse the certificate without that intermediate. Give the issuer's certificate too (${source})`
}

function intermediatesIn(chains: readonly string[]): X509Certificate[] {
  const blocks = new Set(chains.flatMap(chain => chain.split(/(?=-----BEGIN)/).slice(1)))
  return [...blocks].flatMap(certificatesIn).filter(each => !isRoot(each))
}

function onlyText(contents: readonly Contents[]): string {
  const found = contents.find(({ others }) => others.length > 0)
  return found ? `: ${found.file} has a ${found.others[0]?.toLowerCase()}` : ''
}

function onlyKey(contents: readonly Contents[]): KeyObject {
  const [key, ...others] = contents.flatMap(({ keys }) => keys)
  if (key === undefined)
    throw new Error(`there is no private key (BEGIN PRIVATE KEY)${onlyText(contents)}`)
  if (others.every(other => other.equals(key))) return key
  throw new Error('there are several private keys: import one certificate at a time')
}

/**
 * Picks the usable certificate for the key that expires last. There may be several, since a renewal
 * can reuse a key.
 */
function leafFor(key: KeyObject, all: readonly X509Certificate[], now: number): X509Certificate {
  const own = all
    .filter(each => each.checkPrivateKey(key))
    .sort((a, b) => Date.parse(b.validTo) - Date.parse(a.validTo))
  const leaf = own.find(each => whyUnfit(each, now) === null)
  if (leaf !== undefined) return leaf
  throw new Error(
    (own[0] && whyUnfit(own[0], now)) ??
      'the private key does not belong to the certificate; check that both files are from the same order',
  )
}

function leftOutOf(
  { file, certificates, keys, others }: Contents,
  chain: readonly X509Certificate[],
  now: number,
): string[] {
  const unused = certificates.filter(each => chain.every(one => !one.raw.equals(each.raw)))
  const reason = (each: X509Certificate): string =>
    isValidAt(each, now) ? 'is not part of the chain' : lapseOf(each, now)
  const isEmpty = certificates.length + keys.length + others.length === 0
  return [
    ...unused.slice(0, NAMED_MAX).map(each => `${titleOf(each)}, which ${reason(each)}`),
    ...(unused.length > NAMED_MAX ? [`${unused.length - NAMED_MAX} further certificates`] : []),
    ...[...new Set(others)].slice(0, NAMED_MAX).map(label => `the ${label.toLowerCase()}`),
    ...(isEmpty ? ['all, since it has no certificate or key'] : []),
  ].map(what => `left out of ${file}: ${what}`)
}
