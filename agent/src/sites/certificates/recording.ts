/**
 * Records changes of certificates in the cluster's history (`raft-nginx log`), in the same
 * transaction as the change. An entry has the names, the order settings and the issuer, serial
 * number and expiry, each before and after the change. No private key is recorded, not even an
 * encrypted one.
 */

import { type ChangeDraft, recordChange } from '../../platform/history/record.ts'
import { commit, type RecordNode } from '../../platform/records.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import { BY_THE_CLUSTER, type ChangedObject } from '../../types/changes.ts'
import {
  type Certificate,
  type CertificateStore,
  type ChangeContext,
  decodeRecordWrite,
  type State,
  type Write,
} from './store.ts'

type Node = Pick<RecordNode, 'query' | 'propose'>

/**
 * The author that the history shows for changes that no operator has made: orders, renewals and the
 * certificates that sites request. The history stores the author in the field `origin`.
 */
export const CLUSTER_AS_AUTHOR = { origin: BY_THE_CLUSTER, automatic: true } as const

/**
 * Returns a write function that commits operations and adds a history entry for the changes that an
 * operator would see. The steps of an order are not recorded.
 * @param attribution the author of the changes. If it has a `summary`, even a certificate that
 * looks unchanged is recorded
 */
export function createWriteWithHistory(
  node: Node,
  store: CertificateStore,
  attribution: Omit<ChangeDraft, 'objects'>,
): Write {
  return async operations => {
    const changedObjects = operations
      .flatMap(operation => historyObjectOf(store.state, operation) ?? [])
      .filter(
        ({ before, after }) =>
          attribution.summary || JSON.stringify(before) !== JSON.stringify(after),
      )
    if (changedObjects.length === 0) return commit(node, operations)

    const summary = attribution.summary ?? summaryOf(changedObjects)
    const draft = { ...attribution, objects: changedObjects, ...(summary && { summary }) }
    return (await recordChange(node, draft, operations)) !== null
  }
}

/**
 * Returns what an operation changes, or null if the history does not show its kind of record. The
 * values before the change come from `state`. They cannot be outdated, because
 * `CertificateStore.change` fails the write if another change has come first.
 */
function historyObjectOf(state: State, operation: Operation): ChangedObject | null {
  // `decodeRecordWrite` returns the id and the new record if the operation writes this kind of
  // record.
  const certificate = decodeRecordWrite('certificates', operation)
  if (certificate !== null) {
    const { id, record } = certificate
    const before = publicFactsOf(state.certificates.get(id) ?? null)
    const after = publicFactsOf(record)
    return { kind: 'certificate', id, before, after }
  }

  // A list is a request of `cert add --from-key`: a key of the store whose value lists host names.
  const list = decodeRecordWrite('lists', operation)
  if (list !== null) {
    const before = state.lists.get(list.id)?.settings
    const after = list.record?.settings
    const shown = (settings?: object) => (settings ? { ...settings } : null)
    return { kind: 'certificate-list', id: list.id, before: shown(before), after: shown(after) }
  }

  const revocation = decodeRecordWrite('revocations', operation)
  if (!revocation?.record) return null
  const { name, serial, reason, state: progress } = revocation.record
  const old = state.revocations.get(revocation.id)
  return {
    kind: 'revocation',
    id: `${name} ${serial}`,
    before: old ? { reason: old.reason, state: old.state } : null,
    after: { reason, state: progress },
  }
}

/**
 * Returns what the history shows of a certificate: the request (`wanted`), with the list or site
 * that has made it, and the current certificate (`issued`).
 */
function publicFactsOf(certificate: Certificate | null): ChangedObject['after'] {
  if (certificate === null) return null
  const { wanted, issued } = certificate
  return {
    names: (wanted ?? issued)?.names ?? [],
    ...wanted?.settings,
    ...(wanted?.list && { list: wanted.list }),
    ...(wanted?.site && { site: wanted.site }),
    ...(issued && {
      // This `origin` is `issued`, `renewed` or `imported`.
      source: issued.origin,
      issuer: issued.issuer,
      serial: issued.serial,
      fingerprint: issued.fingerprint,
      expires: new Date(issued.notAfter).toISOString(),
    }),
  }
}

/**
 * Returns a summary such as `renewed certificate shop.example`, or null to use the default summary.
 */
function summaryOf([object, secondObject]: readonly ChangedObject[]): string | null {
  const { fingerprint, source } = object?.after ?? {}
  const { fingerprint: oldFingerprint } = object?.before ?? {}
  const isNew =
    secondObject === undefined && fingerprint !== undefined && fingerprint !== oldFingerprint
  return isNew ? `${source} certificate ${object?.id}` : null
}

interface StoreWithKey {
  readonly store: CertificateStore
  readonly gateway: Pick<ChangeContext, 'storeKey'>
  readonly options: { readonly node: Node }
}

/** Returns what it takes to change the store in the cluster's own name, or through `write`. */
export function changeContextOf(
  { store, gateway, options }: StoreWithKey,
  write: Write = createWriteWithHistory(options.node, store, CLUSTER_AS_AUTHOR),
): ChangeContext {
  return { store, change: plan => store.change(write, plan), storeKey: () => gateway.storeKey() }
}
