/**
 * Defines and reads the records through which edges get the private keys of certificates. The
 * leader writes them into hidden keys of the store, and `sharer.ts` has the overview. An edge's own
 * key decrypts its `Grant`, the grant holds the key of each `Audience` that the edge belongs to,
 * and an audience's key decrypts a certificate's `Copy`.
 *
 * The members encrypt secrets in the log with a key from their "key file": a local file with one
 * symmetric key per line. Edges do not get that file.
 */

import { type RecordReader, Records } from '../../../platform/records.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import type { IssuedCertificate } from '../store.ts'
import type { Sealed } from './sealing.ts'

/**
 * A set of edges, such as a gateway group, and their shared key. It is stored at
 * `\0edge-keys/audiences/<audience>`.
 */
export interface Audience {
  readonly keyId: string
  /** The audience's key, encrypted with a key from the members' key file. */
  readonly encryptedKey: string
  /** The id of the key in the members' key file that has encrypted `encryptedKey`. */
  readonly keyFileId: string
  /** Whether an edge that had the key has left. Nothing more is encrypted with a spent key. */
  readonly isSpent: boolean
  /** The ids of the audience's earlier keys that copies still use. */
  readonly formerIds: readonly string[]
  /**
   * Lets an edge decrypt older copies. Each entry maps the id of an audience key to the audience's
   * earlier keys, encrypted with that key. There is an entry for the current key (`keyId`), and for
   * each older key that is still in an edge's grant.
   */
  readonly formerKeys: Readonly<Record<string, string>>
}

/**
 * The keys of an edge's audiences, one per line, encrypted so that only this edge can decrypt them.
 * `Sealed` is that ciphertext. It is stored at `\0edge-keys/grants/<edge>`.
 */
export interface Grant extends Sealed {
  /** The edge's public key, as stored in the roster (the cluster's list of edges). */
  readonly publicKey: string
  readonly keyIds: readonly (readonly [audience: string, keyId: string])[]
}

/**
 * A certificate for edges, stored at `\0edge-keys/copies/<certificate>`. The copy holds the chain
 * as well as the private key. So after a renewal, an edge keeps serving the old certificate until
 * the copy has both parts of the new one.
 */
export interface Copy {
  /** The certificate's chain and public facts, such as its names and its expiry. */
  readonly issued: Omit<IssuedCertificate, 'encryptedKey'> | KeyVersion
  /** The certificate's private key, encrypted once for each audience. */
  readonly keys: readonly {
    readonly audience: string
    readonly keyId: string
    readonly encrypted: string
  }[]
}

/** All that the copy of a state machine's key has in `issued`. `fingerprint` is the id of that key. */
export type KeyVersion = Pick<IssuedCertificate, 'fingerprint' | 'storedAt'>

/** The key of a state machine's secrets has a copy too, under a name that no certificate can have. */
export function copyNameOfMachine(name: string): string {
  return `machine:${name}`
}

export const AUDIENCES = new Records<Audience>('edge-keys/audiences/')
export const GRANTS = new Records<Grant>('edge-keys/grants/')
export const COPIES = new Records<Copy>('edge-keys/copies/')
/**
 * This record is written with every change, so its log index tells whether anything has changed.
 * `version` counts the changes of audiences and copies, which concern every edge. `after` is the
 * record's previous log index. The store does not advance a record's index if the same value is
 * written again, so `after` makes each value unique.
 */
const LAST_CHANGE = new Records<{ readonly version: number; readonly after: number }>(
  'edge-keys/head',
)

/** A snapshot of all audiences, copies and grants: everything that the leader shares with edges. */
export interface SharedRecords {
  /** The log index of the last change, or 0 if there was none. */
  readonly index: number
  readonly version: number
  readonly audiences: ReadonlyMap<string, Audience>
  readonly copies: ReadonlyMap<string, Copy>
  readonly grants: ReadonlyMap<string, Grant>
}

export const NOTHING_SHARED: SharedRecords = {
  index: 0,
  version: 0,
  audiences: new Map(),
  copies: new Map(),
  grants: new Map(),
}

/**
 * Reads all records as of one log index. Returns `known` if nothing has changed.
 * @param edge if given, only this edge's grant is read
 */
export async function readShared(
  node: RecordReader,
  known: SharedRecords,
  edge?: string,
): Promise<SharedRecords> {
  for (;;) {
    const lastChange = await LAST_CHANGE.get(node)
    if (lastChange === null || lastChange.index === known.index)
      return lastChange ? known : NOTHING_SHARED

    const { version } = lastChange.json()
    const isSame = version === known.version
    const audiences = isSame ? known.audiences : await readAllRecords(AUDIENCES, node)
    const copies = isSame ? known.copies : await readAllRecords(COPIES, node)
    const grants =
      edge === undefined ? await readAllRecords(GRANTS, node) : await readGrant(edge, node)

    // If a write has come between the reads, everything is read again.
    if ((await LAST_CHANGE.get(node))?.index === lastChange.index)
      return { index: lastChange.index, version, audiences, copies, grants }
  }
}

/**
 * Returns an operation that fails a transaction if the records have changed since they were read.
 * @param affectsAllEdges whether the transaction changes audiences or copies
 */
export function unchangedGuard(
  { index, version }: SharedRecords,
  affectsAllEdges: boolean,
): Operation {
  const next = { version: version + Number(affectsAllEdges), after: index }
  return LAST_CHANGE.set('', next, { ifIndex: index })
}

async function readAllRecords<Value>(records: Records<Value>, node: RecordReader) {
  const all = new Map<string, Value>()
  for await (const page of records.pages(node))
    for (const record of page) all.set(record.id, record.json())
  return all
}

async function readGrant(edge: string, node: RecordReader): Promise<Map<string, Grant>> {
  const stored = await GRANTS.get(node, edge)
  return new Map(stored ? [[edge, stored.json()]] : [])
}
