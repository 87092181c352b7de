/** The state of the short form, and its snapshot: `{ fields, state }` in CBOR. */
import { isPlainObject, kindOf } from './bad-value.ts'
import { decode, setField } from './cbor/decode.ts'
import { type EncodeOptions, encode, encodeAsTree } from './cbor/encode.ts'
import { badDefinition } from './operations.ts'

export interface Stored {
  /**
   * The top-level fields that have got their initial value, from any version. Without this list, a field that a command has
   * deleted would come back on the nodes that restore.
   */
  readonly fields: string[]
  readonly state: object
}

/** A state that is larger without its sharing is compared by its snapshot. */
const TREE_BYTES_MAX = 64 * 2 ** 20

export function snapshotOf({ fields, state }: Stored, options: EncodeOptions = {}): Uint8Array {
  return encode({ fields, state }, options)
}

/**
 * The snapshot that the state would have if it shared no object. Entries that hold a constant of the state machine share it on a node
 * that has run their commands, but not with those that it has restored. That is no difference between the nodes.
 */
export function treeOf({ fields, state }: Stored): Uint8Array | null {
  return encodeAsTree({ fields, state }, TREE_BYTES_MAX)
}

/** Takes a snapshot of the initial state, so that each instance gets its own copy, even of objects that the machine keeps in constants. */
export function firstSnapshot(state: unknown): Uint8Array {
  if (typeof state !== 'object' || state === null) {
    throw badDefinition(
      `state must return an object, as in () => ({ count: 0 }), but returned ${kindOf(state)}`,
    )
  }
  return snapshotOf({ fields: isPlainObject(state) ? Object.keys(state) : [], state })
}

export function readSnapshot(snapshot: Uint8Array): Stored {
  const { fields, state } = decode(snapshot)
  if (Array.isArray(fields) && typeof state === 'object' && state !== null) return { fields, state }
  throw new Error('this snapshot was not written by defineMachine')
}

/** Adds the fields that are new in `initial`, behind the others. */
export function withNewFields(stored: Stored, initial: Stored): Stored {
  const { fields, state } = stored
  if (!isPlainObject(state) || !isPlainObject(initial.state)) {
    if (kindOf(state) === kindOf(initial.state)) return stored
    throw new TypeError(
      `the stored state is ${kindOf(state)}, but state() returns ${kindOf(initial.state)}`,
    )
  }
  const known = new Set(fields)
  for (const name of initial.fields.filter(each => !known.has(each))) {
    fields.push(name)
    if (!Object.hasOwn(state, name)) setField(state, name, initial.state[name])
  }
  return stored
}

/** What nodes would compare of `snapshot`, without the fields that `withNewFields` has added since the snapshot `earlier`. */
export function comparedWithFieldsOf(earlier: Uint8Array, snapshot: Uint8Array): Uint8Array {
  const { fields } = readSnapshot(earlier)
  const { fields: all, state } = readSnapshot(snapshot)
  for (const name of all.slice(fields.length)) Reflect.deleteProperty(state, name)
  return treeOf({ fields, state }) ?? snapshotOf({ fields, state })
}
