/**
 * Decrypts and checks the certificates that the agent has sent to the compiler, the process that
 * writes nginx's configuration files. This code runs in the compiler. A "pair" is a certificate
 * chain with its private key. `files.ts` writes the pairs into nginx's files, and gets only text
 * that OpenSSL has parsed and re-encoded.
 *
 * The private keys arrive encrypted. The key that decrypts them (a `StoreKey`) has the id `keyId`,
 * and is in the local file `keyFile`.
 */
import { createHash } from 'node:crypto'
import { isIPv4 } from 'node:net'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { keyFromAgentsFile } from '../../../platform/agent-user.ts'
import type { StoreKey } from '../../../platform/key-file.ts'
import { normalName } from '../../model/host-names.ts'
import { keyPemForNginx, readKeyPair } from '../pem.ts'
import type { CertificateContent, StoredPair } from './messages.ts'

export interface Pair {
  readonly name: string
  readonly names: readonly string[]
  readonly fingerprint: string
  readonly notAfter: number
  readonly storedAt: number
  /** The certificate chain in PEM. */
  readonly chain: string
  /** The private key in PEM. */
  readonly key: string
  /**
   * The digest of the stored pair from which this pair was decrypted. It shows whether the stored
   * pair has changed.
   */
  readonly source: string
}

/**
 * Decrypts and checks the certificates. If a certificate is unchanged, or cannot be read, the pair
 * from the previous generation of nginx's files is used again. `agentUid` is the agent's user id:
 * the compiler runs as root, but reads `keyFile` only if the agent could read it too.
 * @returns the pairs, and a map from each error message to the names of the certificates with that
 * error
 */
export function decryptAndCheckPairs(
  { certificates, keyFile, keyId }: CertificateContent,
  previous: readonly Pair[],
  agentUid: number | null,
): { readonly pairs: Pair[]; readonly faults: Map<string, string[]> } {
  const previousByName = new Map(previous.map(pair => [pair.name, pair]))
  const faults = new Map<string, string[]>()
  let decryptionKey: StoreKey | undefined

  const pairs = certificates.flatMap(stored => {
    const old = previousByName.get(stored.name)
    if (old?.source === digestOf(stored)) return old
    try {
      decryptionKey ??= keyFromAgentsFile(keyFile, keyId, agentUid)
      return decryptAndCheckPair(stored, decryptionKey)
    } catch (error) {
      const cause = messageOf(error)
      faults.set(cause, [...(faults.get(cause) ?? []), stored.name])
      return old ?? []
    }
  })
  return { pairs, faults }
}

function digestOf({ chain, encryptedKey, storedAt }: StoredPair): string {
  return createHash('sha256').update(`${storedAt} ${encryptedKey} ${chain}`).digest('hex')
}

function decryptAndCheckPair(stored: StoredPair, decryptionKey: StoreKey): Pair {
  const { name, storedAt } = stored
  if (normalName(name) !== name && !isIPv4(name)) throw new Error('its name is not a host name')

  const text = `${stored.chain}\n${decryptionKey.decrypt(stored.encryptedKey)}`
  // With `true`, the certificate's IP addresses count as names too.
  const { names, fingerprint, notAfter, chain, key } = readKeyPair(text, true)
  const source = digestOf(stored)
  return { name, names, fingerprint, notAfter, storedAt, chain, key: keyPemForNginx(key), source }
}
