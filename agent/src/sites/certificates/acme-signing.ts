/**
 * Makes what an ACME CA wants signed: messages (JWS, RFC 8555, 6.2) and certificate signing requests.
 * All keys are private keys in PEM.
 */

import { createPrivateKey, createPublicKey, generateKeyPair, type JsonWebKey } from 'node:crypto'
import { promisify } from 'node:util'
import { type FlattenedJWS, FlattenedSign } from 'jose'
import {
  alternativeNames,
  COMMON_NAME_MAX,
  commonName,
  EXTENSIONS,
  signRequest,
} from '../../lib/os/certificate-builder.ts'
import { createKeyPair, keyText } from '../../lib/os/key-pairs.ts'

const RSA_BITS = 2048
/** The signature algorithm for each curve (RFC 7518, 3.1). */
const ALGORITHMS: Readonly<Record<string, string>> = {
  'P-256': 'ES256',
  'P-384': 'ES384',
  'P-521': 'ES512',
}

interface MessageHeader {
  readonly url: string
  readonly nonce?: string
  /** The account's URL. Without it, the message carries the public key. */
  readonly kid?: string | null
}

/** @param payload null gives the empty payload of POST-as-GET */
export function signedMessage(
  key: string,
  { kid, ...header }: MessageHeader,
  payload: object | null,
): Promise<FlattenedJWS> {
  return new FlattenedSign(Buffer.from(payload === null ? '' : JSON.stringify(payload)))
    .setProtectedHeader({
      alg: algorithmOf(key),
      ...header,
      ...(kid ? { kid } : { jwk: publicJwk(key) }),
    })
    .sign(createPrivateKey(key))
}

/** Proves that the key belongs to a customer of the CA (RFC 8555, 7.3.4). `hmacKey` is in base64 or base64url. */
export function signedBinding(
  key: string,
  url: string,
  { kid, hmacKey }: { readonly kid: string; readonly hmacKey: string },
): Promise<FlattenedJWS> {
  return new FlattenedSign(Buffer.from(JSON.stringify(publicJwk(key))))
    .setProtectedHeader({ alg: 'HS256', url, kid })
    .sign(Buffer.from(hmacKey, 'base64'))
}

export function publicJwk(key: string): JsonWebKey {
  return createPublicKey(key).export({ format: 'jwk' })
}

export async function newPrivateKey(type: 'ecdsa' | 'rsa'): Promise<string> {
  const { privateKey } =
    type === 'rsa'
      ? await promisify(generateKeyPair)('rsa', { modulusLength: RSA_BITS })
      : createKeyPair()
  return keyText(privateKey)
}

/** Returns a certificate signing request as DER in base64url. `key` is from `newPrivateKey`. */
export function signingRequest(names: readonly string[], key: string): string {
  const name = commonName(names.find(({ length }) => length <= COMMON_NAME_MAX))
  const extensions = [EXTENSIONS.signsAndEnciphers, alternativeNames(names)]
  return signRequest({ name, key: createPrivateKey(key) }, extensions).toString('base64url')
}

function algorithmOf(key: string): string {
  return ALGORITHMS[publicJwk(key).crv ?? ''] ?? 'RS256'
}
