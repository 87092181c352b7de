/** In the compiler: decrypts and checks what the agent has sent. Only what OpenSSL has parsed and written again goes on. */
import { createHash } from 'node:crypto'
import { isIPv4 } from 'node:net'
import { messageOf } from '../../../lib/error-message.ts'
import { normalName } from '../../../model/host-names.ts'
import { keyFromAgentsFile } from '../../../platform/agent-user.ts'
import type { StoreKey } from '../../../platform/key-file.ts'
import { quickText, readKeyPair } from '../pem.ts'
import type { Content, StoredPair } from './messages.ts'

export interface Pair {
  readonly name: string
  readonly names: readonly string[]
  readonly fingerprint: string
  readonly notAfter: number
  readonly storedAt: number
  /** PEM */
  readonly chain: string
  /** PEM */
  readonly key: string
  /** digest of what it was made from */
  readonly source: string
}

/**
 * A certificate that cannot be read keeps its previous pair, if it has one.
 * @returns also the names of those certificates, by the cause
 */
export function checkedPairs(
  { certificates, keyFile, keyId }: Content,
  previous: readonly Pair[],
  agentUid: number | null,
): { readonly pairs: Pair[]; readonly faults: Map<string, string[]> } {
  const before = new Map(previous.map(pair => [pair.name, pair]))
  const faults = new Map<string, string[]>()
  let storeKey: StoreKey | undefined
  const pairs = certificates.flatMap(stored => {
    const old = before.get(stored.name)
    if (old?.source === sourceOf(stored)) return old
    try {
      storeKey ??= keyFromAgentsFile(keyFile, keyId, agentUid)
      return checkedPair(stored, storeKey)
    } catch (error) {
      const cause = messageOf(error)
      faults.set(cause, [...(faults.get(cause) ?? []), stored.name])
      return old ?? []
    }
  })
  return { pairs, faults }
}

function sourceOf({ chain, encryptedKey, storedAt }: StoredPair): string {
  return createHash('sha256').update(`${storedAt} ${encryptedKey} ${chain}`).digest('hex')
}

function checkedPair(stored: StoredPair, storeKey: StoreKey): Pair {
  const { name, storedAt } = stored
  if (normalName(name) !== name && !isIPv4(name)) throw new Error('its name is not a host name')
  const text = `${stored.chain}\n${storeKey.decrypt(stored.encryptedKey)}`
  const { names, fingerprint, notAfter, chain, key } = readKeyPair(text, true)
  const source = sourceOf(stored)
  return { name, names, fingerprint, notAfter, storedAt, chain, key: quickText(key), source }
}
