/**
 * Defines the records about the certificates of sites, and reads and changes them. They are JSON in
 * hidden keys of the replicated store, below `\0certs/`. `State` is a snapshot of all records,
 * `put` builds a write, and `CertificateStore.change` commits writes with compare-and-set.
 *
 * Times are Unix ms. Every field named `encryptedKey` is a private key, encrypted with a
 * `StoreKey`. That is a symmetric key, which each member keeps in a local file outside the store. A
 * CA is identified by `directory`, the URL of its ACME directory.
 */

import type { StoreKey } from '../../platform/key-file.ts'
import {
  cachedUntilChange,
  query,
  type RecordFeed,
  type RecordReader,
  Records,
  type Stored,
} from '../../platform/records.ts'
import type { KvRow } from '../../store/api/kv/row.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'

/** The cluster's ACME account key and the id of its `StoreKey`, stored at `\0certs/secrets/`. */
export interface Secrets {
  /** The id of the `StoreKey` that encrypts every `encryptedKey`. */
  readonly keyId: string
  /** The cluster's ACME account key, which is the same at every CA. */
  readonly encryptedKey: string
  /** The public thumbprint of the account key (RFC 7638). */
  readonly thumbprint: string
  /**
   * Whether the last certificate was removed. The cluster then replaces the account key, and
   * usually the `StoreKey`, because the operator may have removed the certificates after a leak.
   */
  readonly isSpent?: boolean
}

/**
 * An ACME CA, stored at `\0certs/authorities/<directory URL>` once an operator has agreed to its
 * terms.
 */
export interface AcmeCa {
  readonly directory: string
  readonly email: string | null
  /** The roots of the CA's HTTPS certificate in PEM, or null to use the public roots. */
  readonly ca: string | null
  /** The time when an operator last chose this CA. */
  readonly usedAt: number
  /** Whether only sites have chosen this CA. It is then never the cluster's default. */
  readonly isOfSites?: boolean
}

/** The settings that are needed to send a request to a CA. */
export type CaAddress = Pick<AcmeCa, 'directory' | 'email' | 'ca'>

export type AccountKey = Pick<Secrets, 'encryptedKey' | 'thumbprint'>

/**
 * An account at a CA, stored at `\0certs/accounts/<directory URL>`. It is a record of its own,
 * because a test order (`cert add --trial`) creates an `Account`, but no `AcmeCa`.
 */
export interface Account extends CaAddress {
  /**
   * The account's URL. It is null until the CA has been asked for it, as for an account that
   * was stored in the format of 1.1.0.
   */
  readonly url: string | null
  /**
   * While the account is being moved to a new key (a "roll-over"), the keys by which the CA may
   * still know the account, oldest first.
   */
  readonly formerKeys: readonly AccountKey[]
  /** The next retry of a failed roll-over. */
  readonly retry: Retry | null
  /**
   * The end of the CA's rate limit for new orders of this account. Until then only renewals are
   * ordered.
   */
  readonly limitedUntil: number
  /** The URL of the CA's terms of service. */
  readonly terms?: string
}

/** The last error of a failed task, and the time `at` of its next attempt. */
export interface Retry {
  readonly message: string
  /** The number of failures in a row. */
  readonly count: number
  readonly at: number
}

/** This value stands for the internal CA, in place of a directory URL. */
export const INTERNAL_CA = 'internal'

/** The root of the internal CA, stored at `\0certs/roots/`. */
export interface InternalCaRoot {
  /** The root's common name. */
  readonly name: string
  readonly pem: string
  readonly encryptedKey: string
  readonly notAfter: number
  /**
   * The cross-signed certificates in PEM: this root signed by its predecessor, then the predecessor
   * signed by the root before it, and so on.
   */
  readonly bridges: readonly string[]
  /** Identifies the run of `raft-nginx rotate` that has created this root. */
  readonly round?: string
}

export interface OrderSettings {
  readonly directory: string
  /** Whether to use DNS-01 even if no name is a wildcard. */
  readonly dns: boolean
  readonly keyType: 'ecdsa' | 'rsa'
  readonly profile: string | null
}

/**
 * The request of `cert add --from-key`, stored at `\0certs/lists/<key>`. `key` is an ordinary key
 * of the store, whose value lists the names that need certificates.
 */
export interface NameList {
  readonly key: string
  readonly settings: OrderSettings
}

/** A request for a certificate, which the cluster orders and keeps renewing. */
export interface WantedCertificate {
  readonly names: readonly string[]
  readonly settings: OrderSettings
  /**
   * The key of the `NameList` that asks for the certificate, or null if an operator or a site asks
   * for it.
   */
  readonly list: string | null
  /** The id of the site that asks for the certificate. */
  readonly site?: string
}

/** A certificate that a CA has issued or an operator has imported, with its private key. */
export interface IssuedCertificate {
  readonly names: readonly string[]
  /** The chain in PEM, leaf first. */
  readonly chain: string
  readonly encryptedKey: string
  readonly fingerprint: string
  readonly issuer: string
  readonly serial: string
  readonly notBefore: number
  readonly notAfter: number
  readonly storedAt: number
  readonly origin: 'issued' | 'renewed' | 'imported'
  /**
   * The directory of the issuing CA. It is missing if the certificate was imported, or stored in
   * the format of 1.1.0.
   */
  readonly directory?: string
}

/** The response to an ACME challenge, which nginx or a TXT record must serve. */
export interface Challenge {
  readonly type: 'http-01' | 'dns-01'
  /** The token in the URL, or the name of the TXT record. */
  readonly at: string
  readonly value: string
}

/** An ACME order in progress. It is stored, so that another member can resume it. */
export interface Order {
  readonly encryptedKey: string
  /** The order's URL. While it is null, the CA may or may not have received the order. */
  readonly url: string | null
  readonly challenges: readonly Challenge[]
  /** The URL of the account that has placed the order. */
  readonly account?: string
  /** The time when the CA forgets the order. */
  readonly expires?: number
  /** The time when the CA began to refuse requests for this order, or for a part of it. */
  readonly refusedSince?: number
}

/** A certificate and its renewal state, stored at `\0certs/certificates/<name>`. */
export interface Certificate {
  readonly name: string
  /**
   * A random id. When it changes, a running order is abandoned together with its private key.
   * A record in the format of 1.1.0 has no such id.
   */
  readonly round?: string
  /** What to order, or null if the certificate is not renewed. */
  readonly wanted: WantedCertificate | null
  readonly issued: IssuedCertificate | null
  readonly order: Order | null
  /** The time of the next order. */
  readonly orderAt: number
  /** The CA's suggestion of when to renew (RFC 9773), or null if the CA offers none. */
  readonly advice: {
    readonly id: string
    /** The renewal window that the CA has last suggested. It is kept to notice a change. */
    readonly window: string
    /** The time when the CA is next asked for the renewal window. */
    readonly askAt: number
  } | null
  /** `limitedUntil` is the end of the CA's rate limit. Not even `cert renew` causes an order before this time. */
  readonly failure: (Omit<Retry, 'at'> & { readonly limitedUntil: number }) | null
  /**
   * The names of a site that have failed validation. The next order omits them, and all names are
   * tried again at `retryAt`.
   */
  readonly leftOut?: { readonly names: readonly string[]; readonly retryAt: number } | null
  /** Whether a site has ordered the certificate and no longer asks for it. */
  readonly isLeftOver?: boolean
}

/** A revocation, stored at `\0certs/revocations/<fingerprint>`. */
export interface Revocation extends Pick<IssuedCertificate, 'fingerprint' | 'serial' | 'notAfter'> {
  readonly name: string
  /** The certificate in PEM. */
  readonly leaf: string
  /** The certificate's key, or null once the revocation has ended. */
  readonly encryptedKey: string | null
  /** The CA that has issued the certificate, or else all CAs that may have. */
  readonly authorities: readonly CaAddress[]
  /** The reason code (RFC 5280, 5.3.1). */
  readonly reason: number
  /** Whether the revocation waits until the gateways serve another certificate. */
  readonly isAfterRenewal: boolean
  readonly state: 'waiting' | 'revoked' | 'refused'
  readonly retry: Retry | null
  /** The time when the revocation ended, or 0 while it is waiting. */
  readonly endedAt: number
}

/** A test order whose certificate and key are not kept, stored at `\0certs/trials/<name>`. */
export interface Trial {
  readonly name: string
  /** A random id, which tells this trial from a later one for the same name. */
  readonly round: string
  readonly wanted: WantedCertificate
  readonly challenges: readonly Challenge[]
  readonly result: {
    readonly error: string | null
    readonly issuer: string | null
    /** The names that the CA did not validate, because it remembered an earlier validation. */
    readonly remembered: readonly string[]
    readonly at: number
  } | null
}

/**
 * A certificate whose private key may have leaked, because it was in use when `raft-nginx rotate`
 * began. It is stored at `\0certs/replaced/<fingerprint>`.
 */
export interface ReplacedCertificate extends Pick<IssuedCertificate, 'notAfter'> {
  readonly name: string
  /** The fingerprint of the certificate's public key. */
  readonly publicKey: string
  /**
   * The data that a revocation needs. It is null if the certificate was imported, or is from the
   * internal CA.
   */
  readonly issued: IssuedCertificate | null
}

interface RecordKinds {
  readonly secrets: Secrets
  readonly authorities: AcmeCa
  readonly lists: NameList
  readonly certificates: Certificate
  readonly accounts: Account
  readonly revocations: Revocation
  readonly trials: Trial
  readonly replaced: ReplacedCertificate
  readonly roots: InternalCaRoot
}

/** All records, by `kind/id`. */
const RECORDS = new Records<RecordKinds[keyof RecordKinds]>('certs/')
/**
 * This record is written with every change, so that one lookup tells whether anything has changed.
 */
const VERSION = new Records<number>('certs')

/**
 * The maximum number of certificates. All records are read at once, and a read may return at most
 * 16 MiB.
 */
export const CERTIFICATES_MAX = 1_000
const BYTES_MAX = 15 * 1024 * 1024

export type State = {
  readonly [Kind in keyof RecordKinds]: ReadonlyMap<string, RecordKinds[Kind]>
} & {
  /** The log index of the last change, or 0 if the cluster has never had certificates. */
  readonly version: number
  /** The total size of the records. */
  readonly bytes: number
}

export class CertificateStore {
  /**
   * Returns the state that this node has applied. It returns the same object until something
   * changes.
   */
  readonly read: () => Promise<State>
  readonly #node: RecordReader
  #state: State = stateOf([], 0)

  constructor(node: RecordReader, feed: RecordFeed) {
    this.#node = node
    this.read = cachedUntilChange(feed, () => this.#read())
  }

  /** The result of the last `read`. */
  get state(): State {
    return this.#state
  }

  async #read(): Promise<State> {
    const version = (await VERSION.get(this.#node))?.index ?? 0
    // The records may be newer than `version`. `change` then fails its condition, and reads again.
    if (version > this.#state.version) this.#state = stateOf(await RECORDS.all(this.#node), version)
    return this.#state
  }

  /** Reads an ordinary key of the store, such as one that lists names. */
  async row(key: string): Promise<KvRow | null> {
    return (await query(this.#node, { kind: 'get', key: Buffer.from(key) })).row
  }

  /**
   * Commits the operations that `plan` returns for the current state. If another change comes
   * first, `plan` is called again.
   * @param write returns false if a condition of the transaction has failed
   */
  async change(write: Write, plan: (state: State) => readonly Operation[]): Promise<void> {
    for (;;) {
      const state = await this.read()
      const operations = plan(state)
      if (operations.length === 0) return

      const added = operations.reduce((sum, { value }) => sum + value.length, 0)
      if (added > 0 && state.bytes + added > BYTES_MAX) {
        throw new Error(
          'the stored certificates have reached the limit of 15 MiB: remove some with "raft-nginx cert remove"',
        )
      }

      const guard = VERSION.set('', state.version, { ifIndex: state.version })
      if (await write([guard, ...operations])) return
      if ((await this.read()) === state) throw new Error('the store has refused the change')
    }
  }
}

/** What a change of the store needs. */
export interface ChangeContext {
  readonly store: CertificateStore
  /** Commits the operations that `plan` returns for the current state of the store. */
  change(plan: (state: State) => readonly Operation[]): Promise<void>
  /** Returns the key that encrypts the private keys in the store. */
  storeKey(): StoreKey
}

/** Commits operations as one transaction. It returns false if a condition has failed. */
export type Write = (operations: readonly Operation[]) => Promise<boolean>

/** Returns the operation that stores a record. A null `record` deletes it. */
export function put<Kind extends keyof RecordKinds>(
  kind: Kind,
  id: string,
  record: RecordKinds[Kind] | null,
): Operation {
  return record === null ? RECORDS.delete(`${kind}/${id}`) : RECORDS.set(`${kind}/${id}`, record)
}

/** Decodes an operation that `put` has made. Returns null if it is about another kind of record. */
export function decodeRecordWrite<Kind extends keyof RecordKinds>(
  kind: Kind,
  { key, value }: Operation,
): { readonly id: string; readonly record: RecordKinds[Kind] | null } | null {
  const prefix = `${Buffer.from(put(kind, '', null).key)}`
  const text = `${Buffer.from(key)}`
  if (!text.startsWith(prefix)) return null
  const record = value.length === 0 ? null : JSON.parse(Buffer.from(value).toString())
  return { id: text.slice(prefix.length), record }
}

/** Returns all records, of every kind. */
export function recordsIn({ version: _version, bytes: _bytes, ...kinds }: State) {
  return (Object.keys(kinds) as (keyof RecordKinds)[]).flatMap(kind =>
    [...kinds[kind]].map(([id, record]) => ({ kind, id, record })),
  )
}

/** Returns the one `Secrets` record, whose id is empty, or null if the cluster has none yet. */
export function secretsOf({ secrets }: State): RecordKinds['secrets'] | null {
  return secrets.get('') ?? null
}

export function rootOf({ roots }: State): InternalCaRoot | null {
  return roots.get('') ?? null
}

/**
 * Returns the account thumbprint from which challenge responses are computed, or null if the
 * cluster uses no ACME CA.
 */
export function accountThumbprintOf(state: State): string | null {
  return (state.authorities.size > 0 && secretsOf(state)?.thumbprint) || null
}

/** Returns the issued and imported certificates, each with the name of its record. */
export function issuedCertificates(state: State): (IssuedCertificate & { name: string })[] {
  const all = [...state.certificates.values()]
  return all.flatMap(({ name, issued }) => (issued ? { ...issued, name } : []))
}

/**
 * Summarizes the certificates for the report of a restore. `byDns` lists those whose renewal needs
 * the DNS hook.
 */
export async function storedCertificates(
  machine: RecordReader,
): Promise<{ count: number; keyId: string | null; byDns: string[] }> {
  const state = stateOf(await RECORDS.all(machine), 0)
  const byDns = [...state.certificates.values()].filter(
    ({ wanted }) =>
      wanted !== null &&
      wanted.settings.directory !== INTERNAL_CA &&
      (wanted.settings.dns || wanted.names.some(name => name.startsWith('*'))),
  )
  return {
    count: issuedCertificates(state).length,
    keyId: secretsOf(state)?.keyId ?? null,
    byDns: byDns.map(({ name }) => name),
  }
}

function stateOf(records: readonly Stored<unknown>[], version: number): State {
  const all = <Kind extends keyof RecordKinds>(kind: Kind): Map<string, RecordKinds[Kind]> =>
    new Map(
      records
        .filter(({ id }) => id.startsWith(`${kind}/`))
        .map(record => [record.id.slice(kind.length + 1), record.json() as RecordKinds[Kind]]),
    )
  return {
    version,
    bytes: records.reduce((sum, { bytes }) => sum + bytes.length, 0),
    secrets: all('secrets'),
    authorities: all('authorities'),
    lists: all('lists'),
    certificates: all('certificates'),
    accounts: all('accounts'),
    revocations: all('revocations'),
    trials: all('trials'),
    replaced: all('replaced'),
    roots: all('roots'),
  }
}
