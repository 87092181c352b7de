/** The records by which edges get private keys, and how they are read. `sharer.ts` has the overview. */
import type { Operation } from '../../../machine/kv/transaction.ts'
import { type RecordReader, Records } from '../../../platform/records.ts'
import type { Issued } from '../store.ts'
import type { Sealed } from './sealing.ts'

/** `\0edge-keys/audiences/<audience>`: the key that its edges share. */
export interface Audience {
  readonly keyId: string
  /** for the members: encrypted with this key of the key file */
  readonly encryptedKey: string
  readonly keyFileId: string
  /** An edge that had the key has left. Nothing more is encrypted with it. */
  readonly isSpent: boolean
  /** Its earlier keys that copies still have. */
  readonly formerIds: readonly string[]
  /** The lines of those keys, by the id of the key that encrypts them: `keyId`, and those that grants still have. */
  readonly formerKeys: Readonly<Record<string, string>>
}

/** `\0edge-keys/grants/<edge>`: the keys of its audiences, as lines of a key file. Only the edge can open them. */
export interface Grant extends Sealed {
  /** the edge's, as in the roster */
  readonly publicKey: string
  readonly keyIds: readonly (readonly [audience: string, keyId: string])[]
}

/** `\0edge-keys/copies/<certificate>`. It has its own chain, so an edge serves the old pair until it has all of the new one. */
export interface Copy {
  readonly issued: Omit<Issued, 'encryptedKey'>
  /** its private key, once for each audience */
  readonly keys: readonly {
    readonly audience: string
    readonly keyId: string
    readonly encrypted: string
  }[]
}

export const AUDIENCES = new Records<Audience>('edge-keys/audiences/')
export const GRANTS = new Records<Grant>('edge-keys/grants/')
export const COPIES = new Records<Copy>('edge-keys/copies/')
/**
 * Written with every change. `version` counts the changes of audiences and copies, which concern every edge. `after` is its
 * previous log index: a record keeps its index unless its value changes.
 */
const HEAD = new Records<{ readonly version: number; readonly after: number }>('edge-keys/head')

export interface Shared {
  /** log index of the last change; 0: there was none */
  readonly index: number
  readonly version: number
  readonly audiences: ReadonlyMap<string, Audience>
  readonly copies: ReadonlyMap<string, Copy>
  readonly grants: ReadonlyMap<string, Grant>
}

export const NOTHING_SHARED: Shared = {
  index: 0,
  version: 0,
  audiences: new Map(),
  copies: new Map(),
  grants: new Map(),
}

/**
 * As of one log index. Returns `known` if nothing has changed.
 * @param edge reads only its grant; missing: all grants
 */
export async function readShared(
  node: RecordReader,
  known: Shared,
  edge?: string,
): Promise<Shared> {
  for (;;) {
    const head = await HEAD.get(node)
    if (head === null || head.index === known.index) return head ? known : NOTHING_SHARED
    const { version } = head.json()
    const { audiences, copies } =
      version === known.version
        ? known
        : { audiences: await allOf(AUDIENCES, node), copies: await allOf(COPIES, node) }
    const grants = edge === undefined ? await allOf(GRANTS, node) : await grantOf(edge, node)
    if ((await HEAD.get(node))?.index === head.index)
      return { index: head.index, version, audiences, copies, grants }
  }
}

/** Fails a transaction if the records have changed. @param isForAll whether it changes audiences or copies */
export function guardOf({ index, version }: Shared, isForAll: boolean): Operation {
  return HEAD.set('', { version: version + Number(isForAll), after: index }, { ifIndex: index })
}

async function allOf<Value>(records: Records<Value>, node: RecordReader) {
  const all = new Map<string, Value>()
  for await (const page of records.pages(node))
    for (const each of page) all.set(each.id, each.json())
  return all
}

async function grantOf(edge: string, node: RecordReader): Promise<Map<string, Grant>> {
  const stored = await GRANTS.get(node, edge)
  return new Map(stored ? [[edge, stored.json()]] : [])
}
