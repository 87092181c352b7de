/**
 * Extracts the certificates and private keys from one file of `cert import`. It recognises the
 * format by the content: PEM, DER, bare base64, PKCS #7 or PKCS #12, with or without a passphrase.
 * No error message quotes anything of a key.
 */
import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto'
import { pemOf } from '../../../lib/os/certificate-builder.ts'
import { codeOf, decodeAsciiText } from '../../../lib/os/files.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { NO_PASSPHRASE, openPkcs7, openPkcs12, WRONG_PASSPHRASE } from './containers.ts'

export interface InputFile {
  readonly name: string
  readonly bytes: Buffer
}

export interface Contents {
  readonly file: string
  readonly certificates: X509Certificate[]
  readonly keys: KeyObject[]
  /** The labels of the PEM blocks that are neither certificates nor keys. */
  readonly others: string[]
}

/** The maximum number of certificates in an import. A system's bundle of roots has about 150. */
export const IMPORT_CERTIFICATES_MAX = 500

const BLOCK = /-----BEGIN ([A-Z0-9 #]{1,40})-----((?:[^-]|-(?!-))*)-----END \1-----/g
const BASE64 = /^[A-Za-z0-9+/=\s]+$/
const KEY_TYPES = ['pkcs8', 'pkcs1', 'sec1'] as const
/**
 * The first bytes, in hex, of formats that cannot be imported, each with advice for the operator.
 */
const UNSUPPORTED_FORMATS: readonly (readonly [begin: string, advice: string])[] = [
  ['504b0304', 'is a ZIP archive: unpack it'],
  ['1f8b', 'is compressed: unpack it'],
  [
    'feedfeed',
    'is a Java key store: convert it with "keytool -importkeystore -deststoretype PKCS12"',
  ],
]

/** @throws Error that names the file */
export function contentsOf({ name, bytes }: InputFile, passphrase?: string): Contents {
  const contents: Contents = { file: name, certificates: [], keys: [], others: [] }
  try {
    // Text that was copied from JSON or an environment file has a literal "\n" for each line break.
    const text = decodeAsciiText(bytes).replace(/\\[rn]/g, '\n')
    const der = BASE64.test(text) ? Buffer.from(text, 'base64') : bytes
    if (/-----(BEGIN|END) /.test(text)) addPem(contents, text, passphrase)
    else if (!addDer(contents, der, passphrase)) throw new Error(whyUnreadable(bytes))
    return contents
  } catch (error) {
    throw new Error(`${name} ${messageOf(error)}`)
  }
}

function whyUnreadable(bytes: Buffer): string {
  const firstBytes = bytes.subarray(0, 4).toString('hex')
  const advice = UNSUPPORTED_FORMATS.find(([magic]) => firstBytes.startsWith(magic))?.[1]
  if (bytes.length === 0) return 'is empty'
  return advice ?? 'is not a certificate or key in PEM or DER format, nor PKCS #7 or PKCS #12'
}

function addPem(contents: Contents, text: string, passphrase: string | undefined): void {
  if (/(BEGIN|END) [A-Z0-9 #]{1,40}-/.test(text.replace(BLOCK, ''))) {
    throw new Error('is incomplete: a BEGIN or END line is missing or damaged')
  }

  for (const [, label = '', body = ''] of text.matchAll(BLOCK)) {
    // A key in OpenSSL's traditional encrypted format names its cipher in header lines.
    const cipher = /Proc-Type:\s*4,ENCRYPTED\s+DEK-Info:\s*([\w-]+,[0-9A-Fa-f]+)([\s\S]*)/.exec(
      body,
    )
    const der = Buffer.from(cipher?.[2] ?? body, 'base64')
    if (cipher !== null) {
      const key = pemOf(label, der).replace(
        '\n',
        `\nProc-Type: 4,ENCRYPTED\nDEK-Info: ${cipher[1]}\n\n`,
      )
      contents.keys.push(decryptKey({ key, format: 'pem' }, passphrase))
    } else if (/(CERTIFICATE|PRIVATE KEY)$|^PKCS|^CMS$/.test(label)) {
      // Windows labels PKCS #7 as a certificate, so `addDer` detects the format from the bytes and
      // not from the label.
      if (!addDer(contents, der, passphrase))
        throw new Error(`has a damaged ${label.toLowerCase()}`)
    } else if (label !== 'EC PARAMETERS') contents.others.push(label)
  }
}

/** Adds what the DER bytes contain. Returns false if their format is unknown. */
function addDer(contents: Contents, der: Buffer, passphrase: string | undefined): boolean {
  const certificate = parsedOrNull(() => new X509Certificate(der))
  if (certificate !== null) {
    contents.certificates.push(certificate)
    // More data may follow the certificate: Java's tools append the rest of the chain, and OpenSSL
    // may append trust settings.
    const rest = der.subarray(certificate.raw.length)
    if (contents.certificates.length > IMPORT_CERTIFICATES_MAX)
      throw new Error(`has more than ${IMPORT_CERTIFICATES_MAX} certificates`)
    if (rest.length > 0 && !addDer(contents, rest, passphrase))
      contents.others.push('TRAILING DATA')
    return true
  }

  const blocks = openPkcs7(der) ?? openPkcs12(der, passphrase)
  if (blocks !== null) {
    addPem(contents, blocks.join(''), passphrase)
    return true
  }

  const key = parseDerKey(der, passphrase)
  if (key !== null) contents.keys.push(key)
  return key !== null
}

function parseDerKey(key: Buffer, passphrase: string | undefined): KeyObject | null {
  for (const type of KEY_TYPES) {
    try {
      return createPrivateKey({ key, format: 'der', type })
    } catch (error) {
      if (codeOf(error) === 'ERR_MISSING_PASSPHRASE' && isEncryptedKey(key)) {
        return decryptKey({ key, format: 'der', type }, passphrase)
      }
    }
  }
  return null
}

/**
 * Whether the bytes are an encrypted key. Node's error does not prove that, because Node asks for a
 * passphrase for any ASN.1 sequence without a version field. So this function looks for the
 * identifier of an encryption scheme of PKCS #5 or #12, which begins with 1.2.840.113549.1.
 */
function isEncryptedKey(der: Buffer): boolean {
  return der.subarray(0, 20).includes(Buffer.from('2a864886f70d01', 'hex'))
}

function decryptKey(
  input: { key: string | Buffer; format: 'pem' | 'der'; type?: (typeof KEY_TYPES)[number] },
  passphrase: string | undefined,
): KeyObject {
  if (passphrase === undefined) throw new Error(NO_PASSPHRASE)
  const key = parsedOrNull(() => createPrivateKey({ ...input, passphrase }))
  if (key === null) throw new Error(WRONG_PASSPHRASE)
  return key
}
