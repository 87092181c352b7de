/**
 * TLS needs a certificate, but in the tree only the key in it counts. This makes the smallest one (RFC 5280, RFC 8410) by
 * hand: the library for certificates would add megabytes to each edge.
 */
import { createPublicKey, type KeyObject, sign } from 'node:crypto'

const TAG = {
  integer: 0x02,
  bits: 0x03,
  oid: 0x06,
  utf8: 0x0c,
  utcTime: 0x17,
  generalizedTime: 0x18,
  sequence: 0x30,
  set: 0x31,
} as const

/** One value of DER, shorter than 64 KiB. */
function der(tag: number, ...parts: readonly Uint8Array[]): Buffer {
  const { length } = Buffer.concat(parts)
  const long = length < 0x100 ? [0x81, length] : [0x82, length >> 8, length & 0xff]
  return Buffer.concat([Buffer.from([tag, ...(length < 0x80 ? [length] : long)]), ...parts])
}

const oid = (hex: string): Buffer => der(TAG.oid, Buffer.from(hex, 'hex'))

function attribute(type: string, text: string): Buffer {
  return der(TAG.set, der(TAG.sequence, oid(type), der(TAG.utf8, Buffer.from(text))))
}

const ORGANIZATION = '55040a'
const COMMON_NAME = '550403'
const ED25519 = '2b6570'

/** In PEM, with the subject `O=cluster, CN=name`. It never expires. @param key private, Ed25519 */
export function selfSignedCertificate(cluster: string, name: string, key: KeyObject): string {
  const algorithm = der(TAG.sequence, oid(ED25519))
  const subject = der(TAG.sequence, attribute(ORGANIZATION, cluster), attribute(COMMON_NAME, name))
  const validity = der(
    TAG.sequence,
    der(TAG.utcTime, Buffer.from('700101000000Z')),
    der(TAG.generalizedTime, Buffer.from('99991231235959Z')),
  )
  const serial = der(TAG.integer, Buffer.of(1))
  const publicKey = createPublicKey(key).export({ type: 'spki', format: 'der' })
  const signed = der(TAG.sequence, serial, algorithm, subject, validity, subject, publicKey)
  const signature = der(TAG.bits, Buffer.of(0), sign(null, signed, key))
  const base64 = der(TAG.sequence, signed, algorithm, signature).toString('base64')
  const lines = base64.match(/.{1,64}/g) ?? []
  return ['-----BEGIN CERTIFICATE-----', ...lines, '-----END CERTIFICATE-----', ''].join('\n')
}
