import { hash } from 'node:crypto'
import type { CommittedEntry, Result } from '../../sdk/engine/state-machine.ts'

export const STATE_HASH_BYTES = 32
/** Entries are collected up to this size and then hashed together. */
const BLOCK_BYTES = 4096
/**
 * Blocks are cut from larger allocations: one allocation for each costs more than copying the
 * entries.
 */
const SLAB_BYTES = 128 * 1024
/**
 * index (f64), term (f64), kinds of command and result (u8 each), lengths of command and result
 * (u32 each)
 */
const FRAME_BYTES = 26

/** A position in the hash to which it can be rolled back. */
export interface StateHashMark {
  readonly block: Buffer
  readonly length: number
}

/**
 * Running hash over every entry and its result. Two replicas have the same hash at the same
 * position only if they applied the same entries and got the same results. Batch boundaries do not
 * matter.
 *
 *     block:  [ SHA-256 of everything before | entry, result | entry, result | … ]
 *                            ▲                                                   │ at 4096 bytes
 *                            └──────────── SHA-256 of the whole block ◀──────────┘
 *
 * Hashing by block costs half as much as hashing by entry (measured: 4 % instead of 8 % of an
 * apply). Therefore `bytes` (the unfinished block) is what has to be stored to continue the hash,
 * and `hash` is what can be compared.
 */
export class StateHash {
  /**
   * Previous hash, then frames of entries. Written bytes never change; the bytes after `#length`
   * are free.
   */
  #block: Buffer
  #length: number
  #slab = Buffer.alloc(0)
  /** Offset of the first free byte in `#slab`. */
  #slabUsed = 0

  /** @param bytes of the state hash to continue; omitted: no entry yet */
  constructor(bytes: Uint8Array = new Uint8Array(STATE_HASH_BYTES)) {
    if (bytes.length < STATE_HASH_BYTES) {
      throw new RangeError(
        `a state hash has at least ${STATE_HASH_BYTES} bytes, not ${bytes.length}`,
      )
    }
    this.#block = Buffer.allocUnsafe(Math.max(BLOCK_BYTES, bytes.length))
    this.#block.set(bytes)
    this.#length = bytes.length
  }

  add({ position, command }: CommittedEntry, result: Result): void {
    const value = result.kind === 'rejected' ? Buffer.from(result.code) : result.value
    const commandBytes = command?.length ?? 0
    const valueBytes = value?.length ?? 0
    const end = this.#length + FRAME_BYTES + commandBytes + valueBytes
    if (end > this.#block.length) this.#moveTo(Buffer.allocUnsafe(end))
    const block = this.#block
    let at = block.writeDoubleLE(position.index, this.#length)
    at = block.writeDoubleLE(position.term, at)
    at = block.writeUInt8(command === null ? 0 : 1, at)
    at = block.writeUInt8(resultCode(result), at)
    at = block.writeUInt32LE(commandBytes, at)
    at = block.writeUInt32LE(valueBytes, at)
    if (command !== null) block.set(command, at)
    if (value !== null) block.set(value, at + commandBytes)
    this.#length = end
    if (end >= BLOCK_BYTES) this.#startBlock()
  }

  /** 32 bytes to compare with other replicas; zeros before the first entry. */
  hash(): Uint8Array {
    const bytes = this.#block.subarray(0, this.#length)
    return bytes.length === STATE_HASH_BYTES ? bytes.slice() : hash('sha256', bytes, 'buffer')
  }

  /**
   * What the constructor needs to continue this hash, at most a few KiB: to be stored with the
   * data. A view, not a copy.
   */
  bytes(): Uint8Array {
    return this.#block.subarray(0, this.#length)
  }

  mark(): StateHashMark {
    return { block: this.#block, length: this.#length }
  }

  /** Removes everything that was added after `mark` was taken. */
  rollBackTo({ block, length }: StateHashMark): void {
    this.#block = block
    this.#length = length
  }

  /** Hashes the full block into a new one. The old block stays as it is: a mark may refer to it. */
  #startBlock(): void {
    const folded = hash('sha256', this.#block.subarray(0, this.#length), 'buffer')
    if (this.#slabUsed + BLOCK_BYTES > this.#slab.length) {
      this.#slab = Buffer.allocUnsafeSlow(SLAB_BYTES)
      this.#slabUsed = 0
    }
    this.#block = this.#slab.subarray(this.#slabUsed, this.#slabUsed + BLOCK_BYTES)
    this.#slabUsed += BLOCK_BYTES
    this.#block.set(folded)
    this.#length = STATE_HASH_BYTES
  }

  #moveTo(block: Buffer): void {
    this.#block.copy(block, 0, 0, this.#length)
    this.#block = block
  }
}

function resultCode(result: Result): number {
  if (result.kind === 'rejected') return 2
  return result.value === null ? 0 : 1
}
