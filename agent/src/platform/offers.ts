/** The functions that the store and the site manager let each other call. Arguments and results must survive a structured clone. */

import type { Operation } from '../store/api/kv/transaction.ts'
import type { ChangedObject, Origin } from '../types/changes.ts'
import type { Item } from '../types/rotation.ts'
import type { Labels } from '../types/rules/groups.ts'
import type { ServingState } from '../types/visitors.ts'
import type { SharedKey } from './machine-secrets.ts'

/** Only the store writes the key file (platform/key-file.ts), or two writers would lose a key. A key travels as its line. */
export type StoreOffers = {
  /** The first key of the file, which is created if it is missing. */
  ownKey(): Promise<string>
  addKey(line: string): Promise<void>
  /** Fetches a key from another member, unless the file has it. @returns whether the file has it now */
  obtainKey(id: string): Promise<boolean>
  /** The response of `GET /v1/fleet/self?after=`. */
  ownReport(after: number): Promise<object>
  absences(): Absences
  /** The deployed state machines, by name. Null while this node cannot tell. */
  machineStates(): ReadonlyMap<string, ServingState> | null
}

export interface Absences {
  /** Since when this member has known no leader. Null while there is a known leader. */
  readonly leaderlessSince: number | null
  /** For each peer to which this member has no Raft connection, since when it has been missing. */
  readonly unlinkedSince: ReadonlyMap<string, number>
}

/** The store calls these only with the key-value engine, except for `parseScopes`. */
export type SiteManagerOffers = {
  /** Normalizes scopes that name kinds of rules. @throws Error that names the invalid scope */
  parseScopes(texts: readonly string[]): string[]
  /** Those of the names that have labels. */
  labelsOf(names: readonly string[]): Promise<Map<string, Labels>>
  /**
   * Writes one log entry. Works on the leader only.
   * @returns false if another change has come first
   * @throws WriteFailed
   */
  writeLabels(change: LabelChange): Promise<boolean | { readonly refused: string }>
  /** The key of the key file that encrypts stored secrets. The first call chooses it. Works on the leader only. */
  storeKeyId(): Promise<string>
  /** On an edge: the key with this id, which decrypts the secrets of a state machine. */
  sharedMachineKey(name: string, id: string): Promise<SharedKey>
  /** Calls a method of `SiteSecrets`. */
  siteSecrets(method: keyof SiteSecrets, args: readonly unknown[]): Promise<unknown>
}

export interface LabelChange {
  /** By the name of a member or an edge; undefined removes them. */
  readonly labels: ReadonlyMap<string, Labels | undefined>
  /** More for the same log entry. */
  readonly operations: readonly Operation[]
  /** What the history shows. Default: the changed labels, with the cluster as their author. */
  readonly history?: { readonly origin: Origin; readonly objects: readonly ChangedObject[] }
}

/** The steps of a rotation that concern the sites' certificates. sites/certificates/site-secrets.ts explains them. */
export interface SiteSecrets {
  reencryptWithKey(id: string): Promise<void>
  thumbprint(): Promise<string | null>
  replaceAccountKey(thumbprint: string): Promise<void>
  replaceSiteKeys(rotationId: string): Promise<void>
  progress(): Promise<SiteSecretsProgress>
  revoke(fingerprints: readonly string[]): Promise<void>
  unrenewedCertificates(areMarked: boolean): Promise<Item[]>
  formerRootWarning(rotationId: string | null): Promise<Item[]>
  gatewayProblem(): Promise<string | null>
  areKeysSpent(): Promise<boolean>
  clearSpent(): Promise<void>
}

/** The steps of a rotation that still wait for a CA. */
export interface SiteSecretsProgress {
  readonly accounts: readonly Item[]
  readonly orders: readonly Item[]
  readonly revocations: readonly Item[]
  /** The fingerprints of replaced certificates that are still valid and not yet being revoked. */
  readonly revocable: readonly string[]
}
