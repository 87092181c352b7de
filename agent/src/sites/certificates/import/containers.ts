/// <reference path="./node-forge.d.ts" />
/**
 * Extracts certificates and keys from the container formats that `cert import` accepts and Node
 * cannot read: PKCS #7 (`.p7b`, RFC 5652) and PKCS #12 (`.pfx` and `.p12`, RFC 7292). It uses the
 * library node-forge, which represents bytes as Latin-1 strings. `contents.ts` calls it.
 */
import forge, { type Asn1, type ParsedCertificate } from 'node-forge'
import { pemOf } from '../../../lib/os/certificate-builder.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'

// These are object identifiers and tags of ASN.1.
const SIGNED_DATA = '1.2.840.113549.1.7.2'
const CERTIFICATE_BAG = '1.2.840.113549.1.12.10.1.3'
const CONTEXT_SPECIFIC = 0x80
const SEQUENCE = 16
const BIT_STRING = 3
const PKCS12_VERSION = '\x03'

export const NO_PASSPHRASE =
  'is locked by a passphrase: give it with "cert import --passphrase-file FILE"'
export const WRONG_PASSPHRASE = 'cannot be opened with this passphrase'

/** Returns the certificates as PEM, or null if the bytes are not PKCS #7. */
export function openPkcs7(der: Buffer): string[] | null {
  const [type, content] = childrenOf(asn1Of(der))
  if (oidOf(type) !== SIGNED_DATA) return null
  // The certificates are the field with the tag [0] of SignedData.
  const certificates = childrenOf(childrenOf(content)[0]).find(
    ({ tagClass, type }) => tagClass === CONTEXT_SPECIFIC && type === 0,
  )
  return childrenOf(certificates).map(certificate => pemOf('CERTIFICATE', derOf(certificate)))
}

/**
 * Returns the certificates and keys as PEM, or null if the bytes are not PKCS #12.
 * @throws Error whose message lacks a subject, such as "is locked by a passphrase". The caller puts
 * the file's name in front
 */
export function openPkcs12(der: Buffer, passphrase: string | undefined): string[] | null {
  const pfx = asn1Of(der)
  const [version, content] = childrenOf(pfx)
  if (pfx === null || version?.value !== PKCS12_VERSION || content === undefined) return null

  try {
    return pemBlocksOf(pfx, passphrase ?? '')
  } catch (error) {
    // With AES, the checksum is derived from the passphrase in UTF-16, but the key from the
    // passphrase in UTF-8. The library uses one encoding for both, which fails if the passphrase
    // has non-ASCII characters. So the second attempt passes UTF-8, and leaves the checksum out.
    const utf8 = Buffer.from(passphrase ?? '').toString('latin1')
    const found = parsedOrNull(() => pemBlocksOf({ ...pfx, value: [version, content] }, utf8))
    if (found !== null) return found

    if (/unsupported/i.test(messageOf(error))) {
      throw new Error(
        'uses an unsupported cipher: convert it with "openssl pkcs12 -nodes -in FILE"',
      )
    }
    throw new Error(passphrase === undefined ? NO_PASSPHRASE : WRONG_PASSPHRASE)
  }
}

function pemBlocksOf(pfx: Asn1, passphrase: string): string[] {
  const { safeContents } = forge.pkcs12.pkcs12FromAsn1(pfx, false, passphrase)
  return safeContents
    .flatMap(({ safeBags }) => safeBags)
    .flatMap(({ type, key, cert, asn1 }) => {
      // The library parses only RSA certificates and keys. It leaves other types as `asn1`.
      if (cert) return pemOf('CERTIFICATE', rebuildOriginalDer(cert))
      if (key) return forge.pki.privateKeyToPem(key)
      return asn1
        ? pemOf(type === CERTIFICATE_BAG ? 'CERTIFICATE' : 'PRIVATE KEY', derOf(asn1))
        : []
    })
}

/**
 * Rebuilds a certificate from its original parts. The library would re-encode the parameters of
 * RSA-PSS, and so break the signature.
 */
function rebuildOriginalDer({ tbsCertificate, signature }: ParsedCertificate): Buffer {
  const algorithm = childrenOf(tbsCertificate)
    .filter(({ type }) => type === SEQUENCE)
    .slice(0, 1)
  const bits = { tagClass: 0, type: BIT_STRING, value: `\0${signature}` }
  const value = [tbsCertificate, ...algorithm, bits]
  return derOf({ tagClass: 0, type: SEQUENCE, constructed: true, composed: true, value })
}

function asn1Of(der: Buffer): Asn1 | null {
  const options = { decodeBitStrings: false, parseAllBytes: false }
  return parsedOrNull(() => forge.asn1.fromDer(der.toString('latin1'), options))
}

function derOf(value: Asn1): Buffer {
  return Buffer.from(forge.asn1.toDer(value).getBytes(), 'latin1')
}

function childrenOf(value: Asn1 | null | undefined): readonly Asn1[] {
  return typeof value?.value === 'object' ? value.value : []
}

function oidOf(value: Asn1 | undefined): string | null {
  return typeof value?.value === 'string' ? forge.asn1.derToOid(value.value) : null
}
