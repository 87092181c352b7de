/**
 * Encrypts a text for one edge, of which the log has only the Ed25519 key. That key is also an X25519 key (RFC 7748, 4.1), as
 * age uses the keys of SSH. The rest is the envelope of the key file: ECDH with a new key, HKDF, AES-GCM.
 */
import { createPrivateKey, createPublicKey, hash, type KeyObject } from 'node:crypto'
import { createX25519Key } from '../../../os/key-pairs.ts'
import { agreedKey } from '../../../platform/key-file.ts'

const PRIME = 2n ** 255n - 19n
/** The PKCS #8 prefix that comes before the 32 bytes of an X25519 key (RFC 8410, 7). */
const BEFORE_SCALAR = Buffer.from('302e020100300506032b656e04220420', 'hex')
const PURPOSE = 'raft-nginx keys of groups'

export interface Sealed {
  /** The sender's single-use X25519 public key, in base64url. */
  readonly sender: string
  readonly encrypted: string
}

/**
 * @param edgeKey the edge's public key, as in the roster
 * @throws Error if it is not a usable public key
 */
export function seal(text: string, edgeKey: string): Sealed {
  const privateKey = createX25519Key()
  const encrypted = agreedKey(privateKey, exchangeKey(montgomeryOf(edgeKey)), PURPOSE).encrypt(text)
  return { sender: privateKey.export({ format: 'jwk' }).x ?? '', encrypted }
}

/**
 * @param edgeKey the edge's private key
 * @throws Error if the text was sealed for another edge
 */
export function unseal({ sender, encrypted }: Sealed, edgeKey: KeyObject): string {
  const seed = Buffer.from(edgeKey.export({ format: 'jwk' }).d ?? '', 'base64url')
  const key = Buffer.concat([BEFORE_SCALAR, hash('sha512', seed, 'buffer').subarray(0, 32)])
  const privateKey = createPrivateKey({ key, format: 'der', type: 'pkcs8' })
  return agreedKey(privateKey, exchangeKey(sender), PURPOSE).decrypt(encrypted)
}

function exchangeKey(x: string): KeyObject {
  return createPublicKey({ format: 'jwk', key: { kty: 'OKP', crv: 'X25519', x } })
}

/**
 * Converts an Ed25519 public key to X25519: u = (1 + y) / (1 - y). Both numbers are public, so the
 * time that this takes reveals nothing.
 */
function montgomeryOf(edgeKey: string): string {
  const point = BigInt(`0x${Buffer.from(edgeKey, 'base64url').reverse().toString('hex')}`)
  const y = BigInt.asUintN(255, point) % PRIME
  const u = ((1n + y) * inverseOf(PRIME + 1n - y)) % PRIME
  return Buffer.from(u.toString(16).padStart(64, '0'), 'hex').reverse().toString('base64url')
}

/** Returns the modular inverse, by Fermat's little theorem. */
function inverseOf(number: bigint): bigint {
  return [...(PRIME - 2n).toString(2)].reduce(
    (power, bit) => (power * power * (bit === '1' ? number : 1n)) % PRIME,
    1n,
  )
}
