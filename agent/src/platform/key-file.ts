/**
 * The key file of a host, which encrypts private keys before they enter the Raft log. Each line is a key for AES-256-GCM
 * in base64. The first line is the newest. Lines are only ever added: an older key may be all that opens a backup.
 */

import {
  createCipheriv,
  createDecipheriv,
  createHash,
  createPublicKey,
  diffieHellman,
  hkdfSync,
  type KeyObject,
  randomBytes,
} from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { dirname } from 'node:path'
import { decodeAsciiText, readPrivately, replaceDurably } from '../lib/os/files.ts'
import { createKeyPair, keyText } from '../lib/os/key-pairs.ts'
import { oneAtATime } from '../lib/os/one-at-a-time.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'

const KEY_LINE = /^[A-Za-z0-9+/]{43}=$/
const IV_BYTES = 12
const TAG_BYTES = 16

/** Of two changes at the same time, one would lose its key. */
const inTurn = oneAtATime()

export class StoreKey {
  /** public; tells keys apart */
  readonly id: string
  readonly #bytes: Buffer
  readonly #others: readonly StoreKey[]

  /**
   * @param line of a key file; default: a new key
   * @param others for `decrypt`: while the key is being replaced, some records still have the one before
   */
  constructor(line: string = randomBytes(32).toString('base64'), others: readonly StoreKey[] = []) {
    this.#others = others
    this.#bytes = Buffer.from(line, 'base64')
    this.id = createHash('sha256').update(this.#bytes).digest('hex').slice(0, 16)
  }

  line(): string {
    return `${this.#bytes.toString('base64')}\n`
  }

  encrypt(text: string): string {
    const iv = randomBytes(IV_BYTES)
    const cipher = createCipheriv('aes-256-gcm', this.#bytes, iv)
    const parts = [iv, cipher.update(text), cipher.final(), cipher.getAuthTag()]
    return Buffer.concat(parts).toString('base64')
  }

  /** @throws Error if an unknown key has encrypted it */
  decrypt(encrypted: string): string {
    try {
      return this.#open(encrypted)
    } catch (error) {
      const text = this.#openWithOthers(encrypted)
      if (text === null) throw error
      return text
    }
  }

  /** Encrypts with this key what one of the others has encrypted. Anything else stays as it is. */
  reencrypt(encrypted: string): string {
    if (parsedOrNull(() => this.#open(encrypted)) !== null) return encrypted
    const text = this.#openWithOthers(encrypted)
    return text === null ? encrypted : this.encrypt(text)
  }

  #openWithOthers(encrypted: string): string | null {
    for (const key of this.#others) {
      const text = parsedOrNull(() => key.#open(encrypted))
      if (text !== null) return text
    }
    return null
  }

  #open(encrypted: string): string {
    const bytes = Buffer.from(encrypted, 'base64')
    const cipher = createDecipheriv('aes-256-gcm', this.#bytes, bytes.subarray(0, IV_BYTES))
    cipher.setAuthTag(bytes.subarray(-TAG_BYTES))
    const parts = [cipher.update(bytes.subarray(IV_BYTES, -TAG_BYTES)), cipher.final()]
    return Buffer.concat(parts).toString()
  }
}

/** Empty if there is no such file. @throws Error for the operator */
export function readKeyFile(file: string): StoreKey[] {
  if (!existsSync(file)) return []
  return parseKeyFile(decodeAsciiText(readPrivately(file)), file)
}

/** @param file names the text in an error @throws Error for the operator */
export function parseKeyFile(text: string, file: string): StoreKey[] {
  const lines: string[] = text.match(/\S+/g) ?? []
  if (lines.every(line => KEY_LINE.test(line))) return lines.map(line => new StoreKey(line))
  throw new Error(`${file} is not a key file: each line must be 32 bytes in base64`)
}

/** @throws Error for the operator unless the file has this key */
export function keyFromFile(file: string, id: string): StoreKey {
  const keys = readKeyFile(file)
  const key = keys.find(each => each.id === id)
  const others = keys.filter(each => each !== key)
  if (key !== undefined) return new StoreKey(key.line(), others)
  throw missingKey(file)
}

export function missingKey(file: string): Error {
  return new Error(
    `the key that encrypts the certificates is not in ${file}: copy that file from another member, or from the cluster that made the backup`,
  )
}

export function addToKeyFile(file: string, key: StoreKey): Promise<void> {
  return inTurn(() =>
    writeKeyFile(file, [key, ...readKeyFile(file).filter(({ id }) => id !== key.id)]),
  )
}

/** The first key of the file, which is created if it is missing. */
export function ownKey(file: string): Promise<StoreKey> {
  return inTurn(async () => {
    const [found] = readKeyFile(file)
    const key = found ?? new StoreKey()
    if (found === undefined) await writeKeyFile(file, [key])
    return key
  })
}

async function writeKeyFile(file: string, keys: readonly StoreKey[]): Promise<void> {
  await mkdir(dirname(file), { recursive: true })
  await replaceDurably(file, keys.map(key => key.line()).join(''))
}

/** Carries the key file to a host that joins over plain HTTP: encrypted for that host's P-256 key (ECDH, HKDF). */
interface Envelope {
  readonly publicKey: string
  readonly encrypted: string
}

/** Null if this host has no key file. @param recipient public key, PEM */
export function wrapKeyFile(file: string, recipient: string): Envelope | null {
  const lines = readKeyFile(file).map(key => key.line())
  if (lines.length === 0) return null
  const { publicKey, privateKey } = createKeyPair()
  const encrypted = agreedKey(privateKey, createPublicKey(recipient)).encrypt(lines.join(''))
  return { publicKey: keyText(publicKey), encrypted }
}

export function unwrapKeyFile({ publicKey, encrypted }: Envelope, recipient: KeyObject): string {
  return agreedKey(recipient, createPublicKey(publicKey)).decrypt(encrypted)
}

/** The key that two hosts compute, each from its private key and the other's public key. */
export function agreedKey(
  privateKey: KeyObject,
  publicKey: KeyObject,
  purpose = 'raft-nginx key file',
): StoreKey {
  const bytes = hkdfSync('sha256', diffieHellman({ privateKey, publicKey }), '', purpose, 32)
  return new StoreKey(Buffer.from(bytes).toString('base64'))
}
