/**
 * Creates, parses and verifies join tokens: the secrets with which `raft-nginx join` gets a host into a cluster. A
 * token has an id, which the host sends, and a secret, with which the host signs its message (the "proof"). The ledger,
 * the cluster's replicated records about hosts, stores the hash of the id (`admission.ts`).
 *
 * A token is a prefix and then these fields in base64url, with their sizes in bytes:
 *
 *     rn2.  expiry, Unix s (6) │ role (1)   │ hash of the CA's certificate (16) │ secret (16)
 *
 * A token names a role. Its secret is random, and the host derives an Ed25519 key pair from
 * it. The token's id consists of the expiry, the role, that public key and the hash of the CA. The
 * cluster needs only the public key to verify a proof. So the secret cannot be computed from
 * anything that the cluster has, not even from the CA's key.
 */
import {
  createPrivateKey,
  createPublicKey,
  hash,
  type KeyObject,
  randomBytes,
  sign,
  verify,
  type X509Certificate,
} from 'node:crypto'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { JOIN_ROLES, type JoinRole } from '../../platform/join-records.ts'
import type { Ca } from './ca.ts'
import type { TokenFacts } from './messages.ts'

const TOKEN = /^rn2\.[\w-]{52}$/
const PREFIX = /^rn[12]\./
const EXPIRY_BYTES = 6
const HASH_BYTES = 16
const SECRET_BYTES = 16
/** The offset of the public key in the id of a token. */
const KEY_START = EXPIRY_BYTES + 1
/** The PKCS #8 prefix that comes before the seed of an Ed25519 key (RFC 8410 §7). */
const PKCS8_PREFIX = Buffer.from('302e020100300506032b657004220420', 'hex')

export const TOKEN_TTL_MS_MAX = 24 * 3_600_000

export type TokenRole = Exclude<JoinRole, 'any'>

export interface JoinToken {
  readonly id: Buffer
  readonly secret: Buffer
}

type Id = Pick<JoinToken, 'id'>

export function createJoinToken(authority: Ca, expires: Date, role: TokenRole): string {
  const expiry = Buffer.alloc(EXPIRY_BYTES)
  expiry.writeUIntBE(Math.floor(expires.getTime() / 1000), 0, EXPIRY_BYTES)
  const head = [expiry, Buffer.of(JOIN_ROLES.indexOf(role)), hashOfCa(authority.certificate)]
  return `rn2.${Buffer.concat([...head, randomBytes(SECRET_BYTES)]).toString('base64url')}`
}

/** Whether the text begins like a join token, even if it is incomplete or has no role (`rn1.`). */
export function looksLikeJoinToken(text: string): boolean {
  return PREFIX.test(text)
}

/** Parses a join token, or returns null if the text does not have that form. */
export function parseJoinToken(text: string): JoinToken | null {
  if (!TOKEN.test(text)) return null
  const bytes = Buffer.from(text.replace(PREFIX, ''), 'base64url')
  const head = bytes.subarray(0, -SECRET_BYTES)
  const secret = bytes.subarray(-SECRET_BYTES)

  const { x = '' } = signingKeyOf(secret).export({ format: 'jwk' })
  const parts = [head.subarray(0, KEY_START), Buffer.from(x, 'base64url'), head.subarray(KEY_START)]
  return { id: Buffer.concat(parts), secret }
}

/** Returns what a token's id says: its hash, its role, and its expiry in Unix ms. */
export function readTokenFacts({ id }: Id): TokenFacts {
  return {
    hash: hash('sha256', id, 'hex').slice(0, 2 * HASH_BYTES),
    role: roleOf({ id }),
    expires: id.readUIntBE(0, EXPIRY_BYTES) * 1000,
  }
}

function roleOf({ id }: Id): TokenRole {
  const role = JOIN_ROLES[id.readUInt8(EXPIRY_BYTES)]
  return role === 'voter' || role === 'edge' ? role : 'replica'
}

/** Whether the token was made for the cluster with this CA. */
export function isTokenForCa({ id }: Id, certificate: X509Certificate): boolean {
  return id.subarray(-HASH_BYTES).equals(hashOfCa(certificate))
}

/** Returns the proof that the author of `message` has the token. It does not reveal the secret. */
export function tokenProof({ secret }: JoinToken, message: string): string {
  return sign(null, Buffer.from(message), signingKeyOf(secret)).toString('base64url')
}

export function isValidTokenProof({ id }: Id, message: string, proof: string): boolean {
  const x = id.subarray(KEY_START, -HASH_BYTES).toString('base64url')
  const key = parsedOrNull(() =>
    createPublicKey({ format: 'jwk', key: { kty: 'OKP', crv: 'Ed25519', x } }),
  )
  return key !== null && verify(null, Buffer.from(message), key, Buffer.from(proof, 'base64url'))
}

function signingKeyOf(secret: Buffer): KeyObject {
  const key = Buffer.concat([PKCS8_PREFIX, hash('sha256', secret, 'buffer')])
  return createPrivateKey({ key, format: 'der', type: 'pkcs8' })
}

function hashOfCa({ raw }: X509Certificate): Buffer {
  return hash('sha256', raw, 'buffer').subarray(0, HASH_BYTES)
}
