/** Stores what is too large for one log entry: a database's file, and a large batch. The parts count once a record names them. */
import { commit, type RecordNode } from '../../../platform/records.ts'
import {
  batchPartsFolder,
  decodeBatch,
  filePartFolder,
  PART_BYTES,
} from '../../shared/database-formats.ts'
import type { FilePart, NewBatch } from '../../shared/protocol.ts'
import {
  type Claim,
  type Current,
  type MachineRecords,
  Overtaken,
  type StoredSnapshot,
  type Totals,
  writeRows,
} from '../records.ts'

interface FileUpload {
  readonly claim: Claim
  readonly records: MachineRecords
  readonly database: string
  readonly parts: number
  /**
   * The hashes of the parts of the stored snapshot. Only these parts are reused, because a sweep may have begun to delete any
   * other.
   */
  readonly known: readonly string[]
  partOf(part: number, known: string): Promise<FilePart>
}

export type StoredFile = Pick<StoredSnapshot, 'id' | 'parts' | 'bytes'>

/** Stores the parts that are new, and the list of all. @throws WriteFailed | Overtaken */
export async function storeFile(upload: FileUpload): Promise<StoredFile> {
  const { claim, records, database, parts, known, partOf } = upload
  const stored = new Set(known)
  const hashes: string[] = []
  let written: Promise<void> = Promise.resolve()
  for (let part = 0; part < parts; part++) {
    const [{ hash, packed }] = await Promise.all([partOf(part, known[part] ?? ''), written])
    hashes.push(hash)
    if (packed === null || stored.has(hash)) continue
    stored.add(hash)
    const rows = records.part(filePartFolder(database, hash), 0)
    written = claim.commit([rows.deleteAll(), ...writeRows(rows, packed)])
  }
  await written
  const id = await claim.upload(1, async () => Buffer.from(JSON.stringify(hashes)))
  return { id, parts: 1, bytes: parts * PART_BYTES }
}

/** @param start the totals of the head before the first part was read */
export function snapshotRecord(file: StoredFile, start: Totals, keptAfter: number): StoredSnapshot {
  const { sequence, commands, weight, ms } = start
  const onlyForMemory = { hash: '', stateHash: '', stateBytes: 0, timeMs: 0 }
  return { ...file, ...onlyForMemory, sequence, commands, weight, ms, keptAfter }
}

export interface BatchUpload {
  readonly node: Pick<RecordNode, 'propose'>
  readonly records: MachineRecords
  partOf(part: number): Promise<Uint8Array>
}

/**
 * Stores the parts of the batch that follows this head. No sweep deletes them before a snapshot has passed its number.
 * @returns their size. @throws WriteFailed | Overtaken
 */
export async function storeBatchParts(
  { node, records, partOf }: BatchUpload,
  { head, headIndex }: Current,
  batch: NewBatch,
): Promise<number> {
  if (head.sequence !== batch.after || head.database?.digest !== batch.database?.base)
    throw new Overtaken()
  if (head.database === undefined) return 0
  const { attempt, parts } = decodeBatch(batch.bytes)
  let bytes = 0
  for (let part = 0; part < parts; part++) {
    const patches = await partOf(part)
    const rows = records.part(batchPartsFolder(head.database.id, head.sequence + 1, attempt), part)
    const isUnchanged = records.head.check({ id: '', index: headIndex })
    if (!(await commit(node, [isUnchanged, ...writeRows(rows, patches)]))) throw new Overtaken()
    bytes += patches.length
  }
  return bytes
}
