/**
 * Creates, parses and verifies join tokens: the secrets with which `raft-nginx join` gets a host into a cluster. A
 * token has an id, which the host sends, and a secret, with which the host signs its message (the "proof"). The ledger,
 * the cluster's replicated records about hosts, stores the hash of the id (`admission.ts`).
 *
 * A token is a prefix and then these fields in base64url, with their sizes in bytes:
 *
 *     rn2.  expiry, Unix s (6) │ role (1)   │ hash of the CA's certificate (16) │ secret (16)
 *     rn1.  expiry, Unix s (6) │ random (7) │ hash of the CA's certificate (16) │ secret (16)
 *
 * An `rn2` token names a role. Its secret is random, and the host derives an Ed25519 key pair from
 * it. The token's id consists of the expiry, the role, that public key and the hash of the CA. The
 * cluster needs only the public key to verify a proof. So the secret cannot be computed from
 * anything that the cluster has, not even from the CA's key.
 *
 * `rn1` is the token of release 1.1.0, and has no role (`any`). Its id is the token without its
 * secret. The secret is derived from the id and the CA's key, and the proof is an HMAC. So any
 * voter with the CA's key can verify the proof, even without a ledger.
 */
import {
  createHmac,
  createPrivateKey,
  createPublicKey,
  hash,
  type KeyObject,
  randomBytes,
  sign,
  timingSafeEqual,
  verify,
  type X509Certificate,
} from 'node:crypto'
import { JOIN_ROLES, type JoinRole } from '../../../framework/platform/join-records.ts'
import { parsedOrNull } from '../../../shared/lib/parsed-or-null.ts'
import type { Ca } from './ca.ts'
import type { TokenFacts } from './messages.ts'

const TOKEN = /^(?:rn1\.[\w-]{60}|rn2\.[\w-]{52})$/
const PREFIX = /^rn[12]\./
const EXPIRY_BYTES = 6
const RANDOM_BYTES = 7
const HASH_BYTES = 16
const SECRET_BYTES = 16
/** The offset of the public key in the id of an `rn2` token. */
const KEY_START = EXPIRY_BYTES + 1
const RN1_ID_BYTES = EXPIRY_BYTES + RANDOM_BYTES + HASH_BYTES
/** The PKCS #8 prefix that comes before the seed of an Ed25519 key (RFC 8410 §7). */
const PKCS8_PREFIX = Buffer.from('302e020100300506032b657004220420', 'hex')

export const TOKEN_TTL_MS_MAX = 24 * 3_600_000

export interface JoinToken {
  readonly id: Buffer
  readonly secret: Buffer
}

type Id = Pick<JoinToken, 'id'>

export function createJoinToken(authority: Ca, expires: Date, role: JoinRole = 'any'): string {
  const expiry = Buffer.alloc(EXPIRY_BYTES)
  expiry.writeUIntBE(Math.floor(expires.getTime() / 1000), 0, EXPIRY_BYTES)
  const middle = role === 'any' ? randomBytes(RANDOM_BYTES) : Buffer.of(JOIN_ROLES.indexOf(role))
  const head = Buffer.concat([expiry, middle, hashOfCa(authority.certificate)])
  const secret = role === 'any' ? derivedSecret(authority, head) : randomBytes(SECRET_BYTES)
  return `rn${role === 'any' ? 1 : 2}.${Buffer.concat([head, secret]).toString('base64url')}`
}

/** Whether the text begins like a join token, even if it was copied incompletely. */
export function looksLikeJoinToken(text: string): boolean {
  return PREFIX.test(text)
}

/** Parses a join token, or returns null if the text does not have that form. */
export function parseJoinToken(text: string): JoinToken | null {
  if (!TOKEN.test(text)) return null
  const bytes = Buffer.from(text.replace(PREFIX, ''), 'base64url')
  const head = bytes.subarray(0, -SECRET_BYTES)
  const secret = bytes.subarray(-SECRET_BYTES)
  if (isRn1({ id: head })) return { id: head, secret }

  const { x = '' } = signingKeyOf(secret).export({ format: 'jwk' })
  const parts = [head.subarray(0, KEY_START), Buffer.from(x, 'base64url'), head.subarray(KEY_START)]
  return { id: Buffer.concat(parts), secret }
}

/** Returns what a token's id says: its hash, its role, and its expiry in Unix ms. */
export function readTokenFacts({ id }: Id): TokenFacts {
  return {
    // The ledger gets only a hash of the id, because anyone with the CA's key could derive the
    // secret of an `rn1` token from its id.
    hash: hash('sha256', id, 'hex').slice(0, 2 * HASH_BYTES),
    role: roleOf({ id }),
    expires: id.readUIntBE(0, EXPIRY_BYTES) * 1000,
  }
}

function roleOf({ id }: Id): JoinRole {
  if (isRn1({ id })) return 'any'
  const role = JOIN_ROLES[id.readUInt8(EXPIRY_BYTES)]
  return role === 'voter' || role === 'edge' ? role : 'replica'
}

/** Whether the token was made for the cluster with this CA. */
export function isTokenForCa({ id }: Id, certificate: X509Certificate): boolean {
  return id.subarray(-HASH_BYTES).equals(hashOfCa(certificate))
}

/** Returns the proof that the author of `message` has the token. It does not reveal the secret. */
export function tokenProof({ id, secret }: JoinToken, message: string): string {
  if (isRn1({ id })) return createHmac('sha256', secret).update(message).digest('base64url')
  return sign(null, Buffer.from(message), signingKeyOf(secret)).toString('base64url')
}

export function isValidTokenProof(
  authority: Ca,
  { id }: Id,
  message: string,
  proof: string,
): boolean {
  if (isRn1({ id })) {
    const given = Buffer.from(proof)
    const expected = Buffer.from(tokenProof({ id, secret: derivedSecret(authority, id) }, message))
    return given.length === expected.length && timingSafeEqual(given, expected)
  }

  const x = id.subarray(KEY_START, -HASH_BYTES).toString('base64url')
  const key = parsedOrNull(() =>
    createPublicKey({ format: 'jwk', key: { kty: 'OKP', crv: 'Ed25519', x } }),
  )
  return key !== null && verify(null, Buffer.from(message), key, Buffer.from(proof, 'base64url'))
}

function isRn1({ id }: Id): boolean {
  return id.length === RN1_ID_BYTES
}

function signingKeyOf(secret: Buffer): KeyObject {
  const key = Buffer.concat([PKCS8_PREFIX, hash('sha256', secret, 'buffer')])
  return createPrivateKey({ key, format: 'der', type: 'pkcs8' })
}

function derivedSecret({ key }: Ca, id: Buffer): Buffer {
  // The HMAC key is the private scalar `d`, which is the same in every format of a key file.
  const mac = createHmac('sha256', JSON.stringify(key.export({ format: 'jwk' }).d))
  return mac.update('raft-nginx join token\n').update(id).digest().subarray(0, SECRET_BYTES)
}

function hashOfCa({ raw }: X509Certificate): Buffer {
  return hash('sha256', raw, 'buffer').subarray(0, HASH_BYTES)
}
