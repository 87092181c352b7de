/**
 * Builds and signs the X.509 certificates of the internal CA for sites (RFC 5280), with P-256 keys.
 * `own-ca.ts` calls it. The DER is encoded by hand, because the X.509 library takes three times as
 * long, and one `raft-nginx apply` may need hundreds of certificates. This file parses nothing.
 */
import { createPublicKey, hash, type KeyObject, randomBytes, sign } from 'node:crypto'
import { isIPv4 } from 'node:net'
import { clusterClock } from '../../../lib/os/cluster-clock.ts'
import { pemOf } from '../pem.ts'

/** Certificates are backdated by this much, for clients with a slow clock. */
const CLOCK_SLACK_MS = 3_600_000
const COMMON_NAME_MAX = 64

/** The ASN.1 tags, as X.690 encodes them. */
const TAG = {
  boolean: 0x01,
  integer: 0x02,
  bits: 0x03,
  octets: 0x04,
  oid: 0x06,
  text: 0x0c,
  utcTime: 0x17,
  time: 0x18,
  sequence: 0x30,
  set: 0x31,
  keyId: 0x80,
  dnsName: 0x82,
  address: 0x87,
  version: 0xa0,
  extensions: 0xa3,
}
/** The object identifiers, in DER as hex. */
const OID = {
  commonName: '550403',
  subjectKeyId: '551d0e',
  keyUsage: '551d0f',
  subjectAltName: '551d11',
  basicConstraints: '551d13',
  authorityKeyId: '551d23',
  extendedKeyUsage: '551d25',
  serverAuth: '2b06010505070301',
  ecdsaWithSha256: '2a8648ce3d040302',
}
const TRUE = der(TAG.boolean, Buffer.of(0xff))
/**
 * Two values of the extension `keyUsage`. The first byte of a bit string counts its unused bits.
 */
const DIGITAL_SIGNATURE = der(TAG.bits, Buffer.of(7, 0x80))
const SIGNS_CERTIFICATES_AND_LISTS = der(TAG.bits, Buffer.of(1, 0x06))

export interface NameAndKey {
  readonly name: string
  /** The private key. */
  readonly key: KeyObject
}

/**
 * Signs a server's certificate, and returns it in PEM. `names` are host names and IPv4 addresses.
 */
export function signServer(
  issuer: NameAndKey,
  { names, key }: { readonly names: readonly string[]; readonly key: KeyObject },
  notAfter: number,
): string {
  const altNames = names.map(name =>
    isIPv4(name)
      ? der(TAG.address, Buffer.from(name.split('.').map(Number)))
      : der(TAG.dnsName, Buffer.from(name)),
  )
  return signCertificate(issuer, { name: names[0] ?? '', key }, notAfter, [
    extension('basicConstraints', sequence(), true),
    extension('keyUsage', DIGITAL_SIGNATURE, true),
    extension('extendedKeyUsage', sequence(oid('serverAuth'))),
    extension('subjectAltName', sequence(...altNames)),
  ])
}

/**
 * Signs a CA certificate, which is a root if issuer and subject are the same. The certificate has
 * no path length limit, because after a rotation the old root signs the new root, which makes the
 * chains longer.
 * @returns PEM
 */
export function signCa(issuer: NameAndKey, subject: NameAndKey, notAfter: number): string {
  return signCertificate(issuer, subject, notAfter, [
    extension('basicConstraints', sequence(TRUE), true),
    extension('keyUsage', SIGNS_CERTIFICATES_AND_LISTS, true),
  ])
}

function signCertificate(
  issuer: NameAndKey,
  subject: NameAndKey,
  notAfter: number,
  ownExtensions: Buffer[],
): string {
  const algorithm = sequence(oid('ecdsaWithSha256'))
  const publicKey = publicKeyOf(subject)
  const extensions = sequence(
    ...ownExtensions,
    extension('subjectKeyId', der(TAG.octets, keyIdOf(publicKey))),
    extension('authorityKeyId', sequence(der(TAG.keyId, keyIdOf(publicKeyOf(issuer))))),
  )

  const toBeSigned = sequence(
    // The value 2 means version 3.
    der(TAG.version, der(TAG.integer, Buffer.of(2))),
    // The serial number must be positive and have no leading zero.
    der(TAG.integer, Buffer.of(0x40), randomBytes(15)),
    algorithm,
    nameOf(issuer),
    sequence(timeOf(clusterClock.ms() - CLOCK_SLACK_MS), timeOf(notAfter)),
    nameOf(subject),
    publicKey,
    der(TAG.extensions, extensions),
  )

  const signature = der(TAG.bits, Buffer.of(0), sign('sha256', toBeSigned, issuer.key))
  return pemOf('CERTIFICATE', sequence(toBeSigned, algorithm, signature))
}

/** Public keys are cached, because exporting one costs more than a signature. */
const publicKeys = new WeakMap<KeyObject, Buffer>()

function publicKeyOf({ key }: NameAndKey): Buffer {
  const known = publicKeys.get(key) ?? createPublicKey(key).export({ type: 'spki', format: 'der' })
  publicKeys.set(key, known)
  return known
}

/** Returns the key identifier (RFC 7093, 2). */
function keyIdOf(publicKey: Buffer): Buffer {
  return hash('sha256', publicKey, 'buffer').subarray(0, 20)
}

function nameOf({ name }: NameAndKey): Buffer {
  const text = der(TAG.text, Buffer.from(name.slice(0, COMMON_NAME_MAX)))
  return sequence(der(TAG.set, sequence(oid('commonName'), text)))
}

/** Encodes a time: as UTCTime with a two-digit year before 2050, and else as GeneralizedTime. */
function timeOf(ms: number): Buffer {
  const text = new Date(ms).toISOString().replace(/[-:T]|\.\d+/g, '')
  return text < '2050'
    ? der(TAG.utcTime, Buffer.from(text.slice(2)))
    : der(TAG.time, Buffer.from(text))
}

function extension(name: keyof typeof OID, value: Buffer, isCritical = false): Buffer {
  return sequence(oid(name), ...(isCritical ? [TRUE] : []), der(TAG.octets, value))
}

function oid(name: keyof typeof OID): Buffer {
  return der(TAG.oid, Buffer.from(OID[name], 'hex'))
}

function sequence(...parts: Buffer[]): Buffer {
  return der(TAG.sequence, ...parts)
}

/**
 * Encodes one DER value. Two length bytes are enough, since a certificate with 100 names has less
 * than 64 KiB.
 */
function der(tag: number, ...parts: Buffer[]): Buffer {
  const content = Buffer.concat(parts)
  return Buffer.concat([Buffer.of(tag, ...lengthBytes(content.length)), content])
}

function lengthBytes(length: number): number[] {
  if (length < 128) return [length]
  if (length < 256) return [0x81, length]
  return [0x82, length >> 8, length]
}
