/**
 * Keeps the rows of one kind of rule, with their version and their size. A row is one entry of
 * nginx's shared memory, with a name and a text. The version is a digest of all rows.
 *
 * The agent and the compiler each compute the version from their own rows. If the two are equal,
 * nginx's static configuration is current, and a request may use it without running njs.
 */
import { hash } from 'node:crypto'

/** The length of a digest in hexadecimal digits. */
const DIGITS = 12
const MODULUS = 16 ** DIGITS
/** The size of the tree node that njs allocates for each row, without the row's name. */
const NODE_BYTES = 112
const PAGE_BYTES = 4096

export class KindRows {
  readonly rows = new Map<string, string>()
  /** The bytes that the rows take in nginx's shared memory. */
  bytes = 0
  /** The sum of the rows' hashes, which does not depend on their order. */
  #sum = 0

  /** The digest of the rows, or `0` if there are none. */
  get version(): string {
    return this.#sum.toString(16)
  }

  /** Sets a row. A null `text` deletes it. */
  set(name: string, text: string | null): void {
    const old = this.rows.get(name) ?? null
    if (old === text) return
    this.#sum = (this.#sum + MODULUS - rowHash(name, old) + rowHash(name, text)) % MODULUS
    this.bytes += rowBytes(name, text) - rowBytes(name, old)
    if (text === null) this.rows.delete(name)
    else this.rows.set(name, text)
  }
}

/** A read-only view of `KindRows`. */
export type RowsOfKind = Pick<KindRows, 'rows' | 'version'>

/**
 * Returns a row's size in shared memory. njs makes two allocations: one for the tree node with the
 * name, and one for the text.
 */
export function rowBytes(name: string, text: string | null): number {
  if (text === null) return 0
  return slabBytes(NODE_BYTES + Buffer.byteLength(name)) + slabBytes(Buffer.byteLength(text))
}

/**
 * Rounds a size up as nginx's slab allocator does. Up to half a page, the result is a power of two
 * of at least 8 bytes. Larger sizes take whole pages.
 */
export function slabBytes(bytes: number): number {
  if (bytes > PAGE_BYTES / 2) return Math.ceil(bytes / PAGE_BYTES) * PAGE_BYTES
  return bytes === 0 ? 0 : 2 ** (32 - Math.clz32(Math.max(8, bytes) - 1))
}

function rowHash(name: string, text: string | null): number {
  return text === null ? 0 : Number.parseInt(shortDigest(`${name}\t${text}`), 16)
}

export function shortDigest(text: string): string {
  return hash('sha256', text).slice(0, DIGITS)
}

/**
 * Returns the directory in which the agent keeps a marker file for each nginx worker that may use
 * the static configuration without asking njs.
 * @param versions the versions of all kinds, as one text
 */
export function markerDirectory(agentSocket: string, versions: string): string {
  return `${markerRootDirectory(agentSocket)}/${shortDigest(versions)}`
}

/** Returns the parent of all marker directories. */
export function markerRootDirectory(agentSocket: string): string {
  return `${agentSocket}.now`
}
