/**
 * Encoding of the change feed, in memory and in the table `kv_changes`. Frozen, because databases,
 * snapshots and backups of earlier versions contain it. Each entry begins with its index (f64) and
 * a kind (u8).
 */

import { ByteReader, type ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import type { Change, EntryChanges } from '../../api/kv/change.ts'
import { decodeFastSet, type Lifetime, readExpiry, writeExpiry } from '../../api/kv/command.ts'
import type { KeptFields } from '../../api/kv/row.ts'

const ENTRY_KIND = {
  /** a list of changes and a list of lifetimes */
  changes: 0,
  /** the same, and a session was created or ended */
  changesAndSessions: 1,
  /** fast-path set of an unlocked key: create index, then the command as it is in the Raft log */
  fastSet: 2,
  /** the same, with lock index and session after the create index */
  fastSetLocked: 3,
} as const

const CHANGE_KIND = {
  deleted: 0,
  /** value and create index; all other fields have their defaults */
  simple: 1,
  /** all fields */
  full: 2,
} as const

/** More than the numbers and lengths of an entry, a change or a lifetime take. */
const FIXED_BYTES_MAX = 64
/** for one UTF-16 code unit in UTF-8 */
const CHARACTER_BYTES_MAX = 3

const UNLOCKED = { lockIndex: 0, session: '' } as const

export function writeEntryChanges(
  writer: ByteWriter,
  { index, changes, sessionsChanged, lifetimes }: EntryChanges,
): void {
  writer.f64(index).u8(sessionsChanged ? ENTRY_KIND.changesAndSessions : ENTRY_KIND.changes)
  writer.u32(changes.length)
  for (const change of changes) writeChange(writer, change)
  writer.u32(lifetimes.length)
  for (const lifetime of lifetimes) {
    writeExpiry(writer, lifetime)
    writer.f64(lifetime.lifetimeMs)
  }
}

/** Upper bound of what `writeEntryChanges` writes. */
export function entryChangesBytesMax({ changes, lifetimes }: EntryChanges): number {
  let bytes = FIXED_BYTES_MAX * (1 + changes.length + lifetimes.length)
  for (const { id } of lifetimes) bytes += id.length
  for (const { key, row } of changes) {
    bytes += key.length
    if (row === null) continue
    bytes += row.value.length + CHARACTER_BYTES_MAX * (row.session.length + row.contentType.length)
  }
  return bytes
}

/** @param kept fields of the row that the command left as they were */
export function writeFastSetChange(
  writer: ByteWriter,
  index: number,
  command: Uint8Array,
  { createIndex, lockIndex, session }: KeptFields,
): void {
  const isUnlocked = lockIndex === 0 && session === ''
  writer
    .f64(index)
    .u8(isUnlocked ? ENTRY_KIND.fastSet : ENTRY_KIND.fastSetLocked)
    .f64(createIndex)
  if (!isUnlocked) writer.f64(lockIndex).bytes(Buffer.from(session))
  writer.bytes(command)
}

/** Upper bound of what `writeFastSetChange` writes. */
export function fastSetChangeBytesMax(command: Uint8Array, { session }: KeptFields): number {
  return FIXED_BYTES_MAX + CHARACTER_BYTES_MAX * session.length + command.length
}

/** Decodes consecutive entries up to the end of `bytes`. @throws DecodeError */
export function decodeEntryChanges(bytes: Uint8Array): EntryChanges[] {
  const reader = new ByteReader(bytes)
  const entries: EntryChanges[] = []
  while (reader.remaining > 0) entries.push(readEntryChanges(reader))
  return entries
}

/** Reads one entry. Keys and values are views. @throws DecodeError */
export function readEntryChanges(reader: ByteReader): EntryChanges {
  const index = reader.f64()
  const kind = reader.u8()
  if (kind === ENTRY_KIND.fastSet || kind === ENTRY_KIND.fastSetLocked) {
    const changes = [readFastSetChange(reader, index, kind === ENTRY_KIND.fastSetLocked)]
    return { index, changes, sessionsChanged: false, lifetimes: [] }
  }
  if (kind !== ENTRY_KIND.changes && kind !== ENTRY_KIND.changesAndSessions) {
    throw new DecodeError(`unknown kind of entry ${kind} in the change feed`)
  }
  const changes = readList(reader, () => readChange(reader, index))
  const lifetimes = readList(reader, (): Lifetime => {
    const expiry = readExpiry(reader)
    return { ...expiry, lifetimeMs: reader.f64() }
  })
  const sessionsChanged = kind === ENTRY_KIND.changesAndSessions
  return { index, changes, sessionsChanged, lifetimes }
}

function readList<Item>(reader: ByteReader, read: () => Item): Item[] {
  const count = reader.u32()
  const items: Item[] = []
  while (items.length < count) items.push(read())
  return items
}

function writeChange(writer: ByteWriter, { key, row }: Change): void {
  writer.bytes(key)
  if (row === null) {
    writer.u8(CHANGE_KIND.deleted)
    return
  }
  const { value, createIndex, lockIndex, flags, session, contentType } = row
  const isSimple = lockIndex === 0 && flags === 0n && session === '' && contentType === ''
  writer
    .u8(isSimple ? CHANGE_KIND.simple : CHANGE_KIND.full)
    .bytes(value)
    .f64(createIndex)
  if (isSimple) return
  writer.f64(lockIndex)
  for (const text of [String(flags), session, contentType]) writer.bytes(Buffer.from(text))
}

/** @param modifyIndex index of the entry: every change sets it */
function readChange(reader: ByteReader, modifyIndex: number): Change {
  const key = reader.bytes()
  const kind = reader.u8()
  if (kind === CHANGE_KIND.deleted) return { key, value: null, flags: 0n, row: null }
  if (kind !== CHANGE_KIND.simple && kind !== CHANGE_KIND.full) {
    throw new DecodeError(`unknown kind of change ${kind} in the change feed`)
  }
  const value = reader.bytes()
  const createIndex = reader.f64()
  // No spreading: it is ten times slower, and a start decodes the whole feed.
  if (kind === CHANGE_KIND.simple) {
    const row = {
      value,
      createIndex,
      modifyIndex,
      lockIndex: 0,
      flags: 0n,
      session: '',
      contentType: '',
    }
    return { key, value, flags: 0n, row }
  }
  const lockIndex = reader.f64()
  const flags = readFlags(reader)
  const session = readText(reader)
  const contentType = readText(reader)
  return {
    key,
    value,
    flags,
    row: { value, createIndex, modifyIndex, lockIndex, flags, session, contentType },
  }
}

function readFastSetChange(reader: ByteReader, modifyIndex: number, isLocked: boolean): Change {
  const createIndex = reader.f64()
  const { lockIndex, session } = isLocked
    ? { lockIndex: reader.f64(), session: readText(reader) }
    : UNLOCKED
  const pair = decodeFastSet(reader.bytes())
  if (pair === null) throw new DecodeError('a fast-path set contains another command')
  const { key, value } = pair
  const row = { value, createIndex, modifyIndex, lockIndex, flags: 0n, session, contentType: '' }
  return { key, value, flags: 0n, row }
}

function readFlags(reader: ByteReader): bigint {
  const text = readText(reader)
  if (!/^[0-9]{1,20}$/.test(text)) throw new DecodeError(`flags "${text}" are not a number`)
  return BigInt(text)
}

function readText(reader: ByteReader): string {
  return Buffer.from(reader.bytes()).toString()
}
