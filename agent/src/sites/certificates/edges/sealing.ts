/**
 * Encrypts ("seals") a text so that only one edge can decrypt it. The leader seals the keys that it
 * grants to an edge (`plan.ts`), and the edge unseals them (`opener.ts`).
 *
 * The cluster knows only the edge's Ed25519 signing key. That key is converted to an X25519 key
 * (RFC 7748, 4.1), as the encryption tool `age` does with SSH keys. `agreedKey` then does the rest:
 * ECDH with a single-use key, HKDF and AES-GCM.
 */
import { createPrivateKey, createPublicKey, hash, type KeyObject } from 'node:crypto'
import { createX25519Key } from '../../../lib/os/key-pairs.ts'
import { agreedKey } from '../../../platform/key-file.ts'

/** The prime of the field of Curve25519. */
const PRIME = 2n ** 255n - 19n
/** The PKCS #8 prefix that comes before the 32 bytes of an X25519 key (RFC 8410, 7). */
const PKCS8_PREFIX = Buffer.from('302e020100300506032b656e04220420', 'hex')
const PURPOSE = 'raft-nginx keys of groups'

export interface Sealed {
  /** The sender's single-use X25519 public key, in base64url. */
  readonly sender: string
  readonly encrypted: string
}

/**
 * Encrypts a text for one edge.
 * @param edgeKey the edge's Ed25519 public key, in base64url
 * @throws Error if it is not a usable public key
 */
export function seal(text: string, edgeKey: string): Sealed {
  const privateKey = createX25519Key()
  const publicKey = x25519PublicKey(ed25519ToX25519(edgeKey))
  const encrypted = agreedKey(privateKey, publicKey, PURPOSE).encrypt(text)
  return { sender: privateKey.export({ format: 'jwk' }).x ?? '', encrypted }
}

/**
 * Decrypts a text that was sealed for this edge.
 * @param edgeKey the edge's private key
 * @throws Error if the text was sealed for another edge
 */
export function unseal({ sender, encrypted }: Sealed, edgeKey: KeyObject): string {
  // The X25519 private key is the first half of the SHA-512 of the Ed25519 seed (RFC 8032, 5.1.5).
  const seed = Buffer.from(edgeKey.export({ format: 'jwk' }).d ?? '', 'base64url')
  const key = Buffer.concat([PKCS8_PREFIX, hash('sha512', seed, 'buffer').subarray(0, 32)])
  const privateKey = createPrivateKey({ key, format: 'der', type: 'pkcs8' })
  return agreedKey(privateKey, x25519PublicKey(sender), PURPOSE).decrypt(encrypted)
}

function x25519PublicKey(x: string): KeyObject {
  return createPublicKey({ format: 'jwk', key: { kty: 'OKP', crv: 'X25519', x } })
}

/**
 * Converts an Ed25519 public key to X25519: u = (1 + y) / (1 - y). The arithmetic need not run in
 * constant time, because both keys are public.
 */
function ed25519ToX25519(edgeKey: string): string {
  // Keys are little-endian. The highest bit is the sign of x, and the other 255 bits are y.
  const point = BigInt(`0x${Buffer.from(edgeKey, 'base64url').reverse().toString('hex')}`)
  const y = BigInt.asUintN(255, point) % PRIME
  const u = ((1n + y) * inverseOf(PRIME + 1n - y)) % PRIME
  return Buffer.from(u.toString(16).padStart(64, '0'), 'hex').reverse().toString('base64url')
}

/** Returns the modular inverse: `number` to the power of `PRIME - 2`, by square-and-multiply. */
function inverseOf(number: bigint): bigint {
  return [...(PRIME - 2n).toString(2)].reduce(
    (power, bit) => (power * power * (bit === '1' ? number : 1n)) % PRIME,
    1n,
  )
}
