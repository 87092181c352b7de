/**
 * Runs on an edge, and decrypts the private keys that the leader has shared with this edge. The
 * result can be read like a member's certificate store, except that certificates which were not
 * shared with the edge appear as not issued. `sharer.ts` has the overview.
 *
 * Decryption has three steps. The edge's private key decrypts the edge's "grant", a stored record.
 * The grant holds one key for each "audience" (a set of edges) that the edge belongs to. An
 * audience's key decrypts the private key in a "copy", the stored record of a certificate for
 * edges.
 *
 * The edge then encrypts each private key again, with a key from its "key file", a local file of
 * secret keys. That is the form which the processes that write nginx's files expect (the compiler,
 * and the companion process of config sync).
 *
 * To "open" a certificate is to decrypt its private key. The class `StoreKey` stands for any
 * symmetric key: an audience's key, or a key from the key file.
 */

import type { KeyObject } from 'node:crypto'
import { publicKeyText } from '../../../lib/os/key-pairs.ts'
import { parseKeyFile, StoreKey } from '../../../platform/key-file.ts'
import { cachedUntilChange, type RecordFeed, type RecordReader } from '../../../platform/records.ts'
import type { Store } from '../../../server/site-manager/interface.ts'
import { type CertificateStore, type IssuedCertificate, type State, secretsOf } from '../store.ts'
import { keyAndFormerKeys } from './plan.ts'
import {
  type Copy,
  copyNameOfMachine,
  NOTHING_SHARED,
  readShared,
  type SharedRecords,
} from './records.ts'
import { unseal } from './sealing.ts'

export interface OpenerOptions {
  /** The name of this edge. */
  readonly name: string
  readonly privateKey: KeyObject
  readonly offers: Store['store']
  readonly store: Pick<CertificateStore, 'read' | 'state'>
  readonly node: RecordReader
  readonly feed: RecordFeed
}

export class EdgeCertificateStore {
  /**
   * Returns the state like `CertificateStore.read`. Its `version` is not a log index here, but a
   * counter that grows with each change.
   */
  readonly read: () => Promise<State>
  readonly #options: OpenerOptions
  #state: State
  /**
   * The records that the leader has shared (grant, audiences and copies), as they were last read.
   */
  #shared = NOTHING_SHARED
  #granted: ReadonlyMap<string, StoreKey> = new Map()
  #lastInputs: { readonly stored: State; readonly shared: string } | null = null
  /** The key from this edge's own key file. */
  #localKey: StoreKey | null = null
  /**
   * Maps the ciphertext of a private key in a copy to the same private key encrypted with
   * `#localKey`. Without this cache, every change of the store would produce a new ciphertext, and
   * the compiler would check the unchanged certificate again.
   */
  #encrypted = new Map<string, string>()

  constructor(options: OpenerOptions) {
    this.#options = options
    this.#state = options.store.state
    this.read = cachedUntilChange(options.feed, () => this.#read())
  }

  /** The result of the last `read`. */
  get state(): State {
    return this.#state
  }

  /** Returns the key of a state machine's secrets, or null unless the key with this id was shared with this edge. */
  async machineKey(name: string, id: string): Promise<string | null> {
    await this.read()
    const copy = this.#shared.copies.get(copyNameOfMachine(name))
    if (copy?.issued.fingerprint !== id) return null
    const [key, ciphertext = ''] = decryptableKeyOf(copy, this.#granted) ?? []
    return key?.decrypt(ciphertext) ?? null
  }

  async #read(): Promise<State> {
    const { name, store, node, offers, privateKey } = this.#options
    const stored = await store.read()
    // The record `secrets` names the key that encrypts private keys. It is missing until the
    // cluster gets its first certificate.
    const secrets = secretsOf(stored)
    if (secrets === null) return this.#state

    this.#shared = await readShared(node, this.#shared, name)
    // `version` changes with the audiences and copies. `sender` is a single-use public key, which
    // changes with each new grant.
    const sharedVersion = `${this.#shared.version} ${this.#shared.grants.get(name)?.sender}`
    if (this.#lastInputs?.stored === stored && this.#lastInputs.shared === sharedVersion)
      return this.#state

    // `ownKey` creates the key file if it is missing.
    this.#localKey ??= new StoreKey(await offers.call('ownKey'))
    this.#granted = grantedKeys(this.#shared, name, privateKey)
    const opened = this.#decryptCopies(this.#granted, this.#localKey)
    this.#lastInputs = { stored, shared: sharedVersion }
    this.#state = {
      ...stored,
      version: this.#state.version + 1,
      // The only `secrets` record has the empty id. On an edge it names the local key.
      secrets: new Map([['', { ...secrets, keyId: this.#localKey.id }]]),
      certificates: new Map(
        [...stored.certificates].map(([id, certificate]) => [
          id,
          { ...certificate, issued: opened.get(id) ?? null },
        ]),
      ),
    }
    return this.#state
  }

  /** Returns the certificates that the granted keys decrypt, re-encrypted with `localKey`. */
  #decryptCopies(
    granted: ReadonlyMap<string, StoreKey>,
    localKey: StoreKey,
  ): Map<string, IssuedCertificate> {
    const opened = new Map<string, IssuedCertificate>()
    const encrypted = new Map<string, string>()
    for (const [name, copy] of this.#shared.copies) {
      const found = decryptableKeyOf(copy, granted)
      if (found === null || !('chain' in copy.issued)) continue
      const [key, ciphertext] = found
      const encryptedKey =
        this.#encrypted.get(ciphertext) ?? localKey.encrypt(key.decrypt(ciphertext))
      encrypted.set(ciphertext, encryptedKey)
      opened.set(name, { ...copy.issued, encryptedKey })
    }
    this.#encrypted = encrypted
    return opened
  }
}

/** Returns the audience keys that were granted to this edge, by key id. */
export function grantedKeys(
  { grants, audiences }: SharedRecords,
  edge: string,
  privateKey: KeyObject,
): Map<string, StoreKey> {
  const grant = grants.get(edge)
  // The log may still have the grant of an earlier edge with this name.
  if (grant?.publicKey !== publicKeyText(privateKey)) return new Map()

  // `unseal` decrypts the grant. Its text has one key per line, like a key file.
  const keys = parseKeyFile(unseal(grant, privateKey), 'the grant of this edge').flatMap(key => {
    const [name = ''] = grant.keyIds.find(([, id]) => id === key.id) ?? []
    const audience = audiences.get(name)
    // The result includes the audience's earlier keys, which older copies may still use.
    return audience ? keyAndFormerKeys(audience, key) : []
  })
  return new Map(keys.map(key => [key.id, key]))
}

/**
 * Finds a granted key that can decrypt the copy's private key. Returns that key and the ciphertext
 * that it decrypts, or null if the edge has no such key.
 */
function decryptableKeyOf(
  { keys }: Copy,
  granted: ReadonlyMap<string, StoreKey>,
): [key: StoreKey, encrypted: string] | null {
  for (const { keyId, encrypted } of keys) {
    const key = granted.get(keyId)
    if (key !== undefined) return [key, encrypted]
  }
  return null
}
