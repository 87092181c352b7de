/**
 * Gives an edge a view of the store with only the certificates that it can decrypt. `sharer.ts` has
 * the overview.
 *
 * Their private keys are encrypted with a key that the edge has made for itself, in its own key
 * file. So compiler and companion get them as on a member.
 */
import type { KeyObject } from 'node:crypto'
import { publicKeyText } from '../../../edges/roster/keys.ts'
import { oneAtATime } from '../../../os/one-at-a-time.ts'
import { ownKey, parseKeyFile, type StoreKey } from '../../../platform/key-file.ts'
import { cachedUntilChange, type RecordFeed, type RecordReader } from '../../../platform/records.ts'
import { type CertificateStore, type Issued, type State, secretsOf } from '../store.ts'
import { keysOf } from './plan.ts'
import { type Copy, NOTHING_SHARED, readShared, type Shared } from './records.ts'
import { unseal } from './sealing.ts'

export interface OpenerOptions {
  readonly name: string
  readonly privateKey: KeyObject
  readonly keyFile: string
  readonly store: Pick<CertificateStore, 'read' | 'state'>
  readonly node: RecordReader
  readonly feed: RecordFeed
}

export class OpenedCertificates {
  /** Like `CertificateStore.read`, but `version` only counts the changes. */
  readonly read: () => Promise<State>
  readonly #options: OpenerOptions
  #state: State
  #shared = NOTHING_SHARED
  #from: { readonly stored: State; readonly shared: string } | null = null
  #localKey: StoreKey | null = null
  /**
   * The re-encrypted private keys, by the copy's encrypted key. They are cached, because the
   * compiler checks a pair again whenever its encrypted key changes.
   */
  #encrypted = new Map<string, string>()

  constructor(options: OpenerOptions) {
    this.#options = options
    this.#state = options.store.state
    const inTurn = oneAtATime()
    this.read = cachedUntilChange(options.feed, () => inTurn(() => this.#read()))
  }

  /** The result of the last `read`. */
  get state(): State {
    return this.#state
  }

  async #read(): Promise<State> {
    const { name, store, node, keyFile, privateKey } = this.#options
    const stored = await store.read()
    const secrets = secretsOf(stored)
    if (secrets === null) return this.#state
    this.#shared = await readShared(node, this.#shared, name)
    const shared = `${this.#shared.version} ${this.#shared.grants.get(name)?.sender}`
    if (this.#from?.stored === stored && this.#from.shared === shared) return this.#state
    this.#localKey ??= await ownKey(keyFile)
    const opened = this.#open(grantedKeys(this.#shared, name, privateKey), this.#localKey)
    this.#from = { stored, shared }
    this.#state = {
      ...stored,
      version: this.#state.version + 1,
      secrets: new Map([['', { ...secrets, keyId: this.#localKey.id }]]),
      certificates: new Map(
        [...stored.certificates].map(([id, each]) => [
          id,
          { ...each, issued: opened.get(id) ?? null },
        ]),
      ),
    }
    return this.#state
  }

  #open(granted: ReadonlyMap<string, StoreKey>, localKey: StoreKey): Map<string, Issued> {
    const opened = new Map<string, Issued>()
    const encrypted = new Map<string, string>()
    for (const [name, copy] of this.#shared.copies) {
      const found = openable(copy, granted)
      if (found === null) continue
      const [key, text] = found
      const encryptedKey = this.#encrypted.get(text) ?? localKey.encrypt(key.decrypt(text))
      encrypted.set(text, encryptedKey)
      opened.set(name, { ...copy.issued, encryptedKey })
    }
    this.#encrypted = encrypted
    return opened
  }
}

/** Returns the audience keys that were granted to this edge, by key id. */
export function grantedKeys(
  { grants, audiences }: Shared,
  edge: string,
  privateKey: KeyObject,
): Map<string, StoreKey> {
  const grant = grants.get(edge)
  // The log may still have the grant of an earlier edge with this name.
  if (grant?.publicKey !== publicKeyText(privateKey)) return new Map()
  const keys = parseKeyFile(unseal(grant, privateKey), 'the grant of this edge').flatMap(key => {
    const [name = ''] = grant.keyIds.find(([, id]) => id === key.id) ?? []
    const audience = audiences.get(name)
    return audience ? keysOf(audience, key) : []
  })
  return new Map(keys.map(key => [key.id, key]))
}

function openable(
  { keys }: Copy,
  granted: ReadonlyMap<string, StoreKey>,
): [key: StoreKey, encrypted: string] | null {
  for (const { keyId, encrypted } of keys) {
    const key = granted.get(keyId)
    if (key !== undefined) return [key, encrypted]
  }
  return null
}
