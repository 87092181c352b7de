/**
 * Implements the steps of `raft-nginx rotate` that replace the secrets of this feature: the key
 * that encrypts private keys in the store (a `StoreKey`, which each member keeps in a local "key
 * file"), the ACME account key, and the private keys of the sites' certificates.
 *
 * Every method can be repeated. The methods that write run on the leader, and only store what is
 * wanted: the orders and revocations then run in the background (`tasks.ts`). A `replaced` record
 * remembers each certificate whose key may have leaked, so that it can be revoked later.
 *
 * The record `secrets` has the account key and the id of the `StoreKey` in use. In a certificate's
 * record, `issued` is the current certificate, and `wanted` is set if the cluster renews it.
 */

import { X509Certificate } from 'node:crypto'
import { clusterClock } from '../../lib/os/cluster-clock.ts'
import { fingerprintOf } from '../../lib/os/key-pairs.ts'
import { keyFromFile, type StoreKey } from '../../platform/key-file.ts'
import { MACHINE_SECRETS, type SharedKey } from '../../platform/machine-secrets.ts'
import type { SiteSecrets as Offered, SiteSecretsProgress } from '../../platform/offers.ts'
import { commit, type RecordNode } from '../../platform/records.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import type { Item } from '../../types/rotation.ts'
import type { Certificates } from './certificates.ts'
import { audiencesOfEdge, audiencesOfMachine } from './edges/audiences.ts'
import { EdgeCertificateStore } from './edges/opener.ts'
import { CLUSTER_AS_AUTHOR, changeContextOf, createWriteWithHistory } from './recording.ts'
import { newAccountKeyWrites, revocationWrites } from './replacing.ts'
import { ensureStoreKey } from './requests.ts'
import { emptyCertificate, nextOrderAt, withOrderRestarted } from './schedule.ts'
import { replaceRoot } from './sites/own-ca.ts'
import {
  type Certificate,
  INTERNAL_CA,
  type IssuedCertificate,
  put,
  type Retry,
  recordsIn,
  rootOf,
  type State,
  secretsOf,
} from './store.ts'

/** The maximum number of records per log entry. */
const BATCH = 32
const REPLACED_MAX = 2_000

export class SiteSecrets implements Offered {
  readonly #certificates: Certificates

  constructor(certificates: Certificates) {
    this.#certificates = certificates
  }

  /**
   * Re-encrypts everything in the store with the key `id`, the account key first. While this runs,
   * the store holds values under both keys, so readers try each key of their key file.
   */
  async reencryptWithKey(id: string): Promise<void> {
    const { node, settings } = this.#certificates.options
    const key = keyFromFile(settings.keyFile, id)
    await this.#inBatches(state => {
      const secrets = secretsOf(state)
      if (secrets === null) return []
      if (secrets.keyId === id) return reencryptions(state, key)
      const accountKey = keyFromFile(settings.keyFile, secrets.keyId).decrypt(secrets.encryptedKey)
      const encryptedKey = key.encrypt(accountKey)
      return [[put('secrets', '', { ...secrets, keyId: id, encryptedKey })]]
    })
    await reencryptMachineKeys(node, key)
  }

  /** Returns the thumbprint of the account key, or null if the cluster has none. */
  async thumbprint(): Promise<string | null> {
    return secretsOf(await this.#read())?.thumbprint ?? null
  }

  /**
   * Replaces the ACME account key that has this thumbprint. If that key has already been replaced,
   * nothing happens.
   */
  async replaceAccountKey(thumbprint: string): Promise<void> {
    const { gateway } = this.#certificates
    await this.#inBatches(state =>
      secretsOf(state)?.thumbprint === thumbprint
        ? [newAccountKeyWrites(state, gateway.storeKey())]
        : [],
    )
  }

  /**
   * Marks the key of every certificate as possibly leaked, and schedules a new order for the
   * certificate.
   * @param rotationId is stored in the field `round` of each certificate, so that a repeated call
   * skips the certificates that are already marked
   */
  async replaceSiteKeys(rotationId: string): Promise<void> {
    // The internal CA gets its new root first, so that the new root signs the new certificates.
    await replaceRoot(changeContextOf(this.#certificates), rotationId)

    await this.#inBatches(state =>
      [...state.certificates.values()]
        .filter(certificate => certificate.round !== rotationId)
        .map(certificate => [
          put('certificates', certificate.name, {
            ...withOrderRestarted(certificate),
            round: rotationId,
          }),
          ...markAsReplaced(certificate),
        ]),
    )

    await this.#inBatches(state => replacedToDelete(state).map(id => [put('replaced', id, null)]))
  }

  /** Lists the account changes, orders and revocations that the rotation still waits for. */
  async progress(): Promise<SiteSecretsProgress> {
    const state = await this.#read()
    const inUse = fingerprintsIn(state)
    return {
      accounts: [...state.accounts.values()]
        // An account keeps its former keys until its CA has accepted the new account key.
        .filter(({ formerKeys }) => formerKeys.length > 0)
        .map(({ directory, retry }) => ({
          what: `the account at ${directory}`,
          why: delayReason(retry),
        })),
      orders: [...state.certificates.values()]
        .filter(({ wanted, issued }) => wanted && issued && state.replaced.has(issued.fingerprint))
        .map(certificate => ({
          what: `certificate ${certificate.name}`,
          why: delayReason(
            certificate.failure && { ...certificate.failure, at: nextOrderAt(certificate, state) },
          ),
        })),
      revocations: [...state.revocations.values()]
        .filter(revocation => revocation.state === 'waiting')
        .map(({ name, retry }) => ({ what: `the revocation of ${name}`, why: delayReason(retry) })),
      revocable: [...state.replaced]
        .filter(
          ([id, { issued }]) =>
            issued !== null && issued.notAfter > clusterClock.ms() && !inUse.has(id),
        )
        .map(([id]) => id),
    }
  }

  /** Starts to revoke replaced certificates. Call it once no gateway serves them. */
  async revoke(fingerprints: readonly string[]): Promise<void> {
    await this.#inBatches(state =>
      fingerprints.flatMap(id => {
        const { name = '', issued = null } = state.replaced.get(id) ?? {}
        if (issued === null) return []
        const former = { ...emptyCertificate(name), issued }
        const isDone = issued.notAfter <= clusterClock.ms() || state.revocations.has(id)
        const revocation = isDone
          ? []
          : revocationWrites(state, former, { reason: 'keyCompromise' })
        return [[...revocation, put('replaced', id, null)]]
      }),
    )
  }

  /**
   * Returns the certificates that the cluster does not renew, so that the operator must replace
   * their keys.
   * @param areMarked whether `replaceSiteKeys` has marked the possibly leaked keys. If so, only the
   * certificates that still have such a key are returned
   */
  async unrenewedCertificates(areMarked: boolean): Promise<Item[]> {
    const { certificates, replaced } = await this.#read()
    const leakedKeys = new Set([...replaced.values()].map(({ publicKey }) => publicKey))
    return [...certificates.values()]
      .filter(
        ({ wanted, issued }) =>
          !wanted && issued && (!areMarked || leakedKeys.has(publicKeyOf(issued))),
      )
      .map(({ name, isLeftOver }) => ({
        what: `certificate ${name}`,
        why: isLeftOver
          ? `no site uses it any more. Run "raft-nginx cert revoke ${name}", then "cert remove"`
          : 'the cluster does not renew it. Import one with a new key, or use "cert add", and have its CA revoke the old one',
      }))
  }

  /**
   * Returns a warning that clients still trust the former root of the internal CA.
   * @param rotationId identifies the rotation, or is null if the rotation has not replaced the root
   * yet
   */
  async formerRootWarning(rotationId: string | null): Promise<Item[]> {
    const root = rootOf(await this.#read())
    if (root === null || (rotationId !== null && root.round !== rotationId)) return []
    const why =
      'whoever has its key can pose as any server to the clients that trust it. Give them the output of "raft-nginx cert root" instead'
    return [{ what: 'the former root of the internal CA', why }]
  }

  /**
   * Returns why this host's nginx, or a file for it, lacks a stored certificate, or null if nothing
   * is missing.
   */
  gatewayProblem(): Promise<string | null> {
    return this.#certificates.gateway.whyOutdated()
  }

  /**
   * Whether the cluster's keys are "spent": an operator has removed the last certificate. The
   * cluster then replaces the ACME account key, and usually the key that encrypts private keys,
   * because they may have leaked.
   */
  async areKeysSpent(): Promise<boolean> {
    return secretsOf(await this.#read())?.isSpent === true
  }

  /** Resets the flag that `areKeysSpent` reads. */
  clearSpent(): Promise<void> {
    return this.#inBatches(state => {
      const secrets = secretsOf(state)
      return secrets?.isSpent ? [[put('secrets', '', { ...secrets, isSpent: false })]] : []
    })
  }

  #read(): Promise<State> {
    return this.#certificates.store.read()
  }

  /**
   * Writes until `plan` has nothing left. `plan` returns groups of operations, and a group is never
   * split across transactions.
   */
  async #inBatches(plan: (state: State) => readonly (readonly Operation[])[]): Promise<void> {
    const { change } = changeContextOf(this.#certificates)
    for (let hasMore = true; hasMore;) {
      await change(state => {
        const batch = plan(state).slice(0, BATCH).flat()
        hasMore = batch.length > 0
        return batch
      })
    }
  }
}

/**
 * Returns the next writes that re-encrypt records with this key. Every encrypted field is named
 * `encryptedKey`. A value that no key of the file decrypts stays as it is.
 */
function reencryptions(state: State, key: StoreKey): Operation[][] {
  const found: Operation[][] = []
  const reencryptField = (name: string, value: unknown) =>
    name === 'encryptedKey' && typeof value === 'string' ? key.reencrypt(value) : value
  for (const { kind, id, record } of recordsIn(state)) {
    const text = JSON.stringify(record, reencryptField)
    if (text !== JSON.stringify(record)) found.push([put(kind, id, JSON.parse(text))])
    if (found.length === BATCH) break
  }
  return found
}

/** Returns the operation that stores the `replaced` record of a certificate. */
function markAsReplaced({ name, issued }: Certificate): Operation[] {
  if (issued === null) return []
  const { fingerprint, notAfter, chain, origin, directory } = issued
  const leaf = String(new X509Certificate(chain))
  // The cluster does not revoke imported certificates or those of the internal CA.
  const dataForRevocation =
    origin === 'imported' || directory === INTERNAL_CA ? null : { ...issued, chain: leaf }
  const replaced = { name, notAfter, publicKey: publicKeyOf(issued), issued: dataForRevocation }
  return [put('replaced', fingerprint, replaced)]
}

/**
 * Returns the ids of the `replaced` records to delete: the records of expired certificates and,
 * above `REPLACED_MAX` records, the records that expire first.
 */
function replacedToDelete(state: State): string[] {
  const inUse = fingerprintsIn(state)
  const excess = state.replaced.size - REPLACED_MAX
  return [...state.replaced]
    .filter(([id]) => !inUse.has(id))
    .sort(([, a], [, b]) => a.notAfter - b.notAfter)
    .filter(([, { notAfter }], rank) => rank < excess || notAfter <= clusterClock.ms())
    .map(([id]) => id)
}

function fingerprintsIn({ certificates }: State): Set<string> {
  return new Set([...certificates.values()].flatMap(({ issued }) => issued?.fingerprint ?? []))
}

function publicKeyOf({ chain }: IssuedCertificate): string {
  return fingerprintOf(new X509Certificate(chain).publicKey)
}

function delayReason(retry: Retry | null): string {
  if (retry === null) return 'its CA has not answered yet'
  return `${retry.message}. The cluster tries again at ${new Date(retry.at).toISOString()}`
}

// Does for the keys of state machines' secrets (`platform/machine-secrets.ts`) what this feature does for private keys.

/** Works on the leader only. @throws Error for the operator */
export async function storeKeyId(certificates: Certificates): Promise<string> {
  const { options, store } = certificates
  const write = createWriteWithHistory(options.node, store, CLUSTER_AS_AUTHOR)
  return (await ensureStoreKey(certificates, write)).id
}

export async function sharedMachineKey(
  { local, options }: Certificates,
  name: string,
  id: string,
): Promise<SharedKey> {
  const line = local instanceof EdgeCertificateStore ? await local.machineKey(name, id) : null
  if (line !== null) return { line }
  const placement = await options.placement()
  const own = audiencesOfEdge(placement, options.node.status().id)
  return audiencesOfMachine(placement, name).some(each => own.includes(each))
    ? 'coming'
    : 'withheld'
}

/** Leaves out what a deployment replaces meanwhile, and what no key of the key file decrypts. */
async function reencryptMachineKeys(node: RecordNode, key: StoreKey): Promise<void> {
  for (const stored of await MACHINE_SECRETS.all(node)) {
    const old = stored.json()
    const encryptedKey = key.reencrypt(old.encryptedKey)
    if (encryptedKey === old.encryptedKey) continue
    const next = { ...old, keyFileId: key.id, encryptedKey }
    await commit(node, [MACHINE_SECRETS.set(stored.id, next, { ifIndex: stored.index })])
  }
}
