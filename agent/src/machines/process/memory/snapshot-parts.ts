/** A snapshot travels in compressed parts. */

import { hash } from 'node:crypto'
import { promisify } from 'node:util'
import { deflateRaw } from 'node:zlib'
import { unpack } from '../../../lib/os/unpack.ts'
import type { Snapshot, StateSource, Taken } from '../../shared/protocol.ts'
import { PART_BYTES } from './formats.ts'

/** A snapshot on its way out of this process. */
export class KeptSnapshot {
  readonly encoded: Uint8Array
  readonly taken: Taken

  constructor(encoded: Uint8Array, taken: Taken) {
    this.encoded = encoded
    this.taken = taken
  }

  part(part: number): Promise<Uint8Array> {
    const bytes = this.encoded.subarray(part * PART_BYTES, (part + 1) * PART_BYTES)
    return promisify(deflateRaw)(bytes, { level: 1 })
  }
}

/** Returns null if the snapshot was replaced meanwhile. */
export async function fetchSnapshot(
  source: StateSource,
): Promise<{ readonly snapshot: Snapshot; readonly encoded: Uint8Array } | null> {
  const snapshot = await source.readSnapshot()
  if (snapshot === null) return null
  const encoded = new Uint8Array(snapshot.bytes)
  for (let part = 0; part < snapshot.parts; part++) {
    const packed = await source.readPart(snapshot.id, part)
    if (packed === null) return null
    encoded.set(unpack('deflate', packed, PART_BYTES), part * PART_BYTES)
  }
  if (hash('sha256', encoded) !== snapshot.hash) throw new Error('the stored snapshot is damaged')
  return { snapshot, encoded }
}
