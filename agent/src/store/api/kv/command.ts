/**
 * Commands of the key-value state machine, as the Raft log contains them. The encoding is frozen:
 * logs and backups of earlier versions contain it. Lengths and numbers are little-endian, for
 * example `set k = v`:
 *
 *     01 01        version 1, kind 1 (set)
 *     01 00 00 00  length of the key      6b  "k"
 *     01 00 00 00  length of the value    76  "v"
 */

import { unreachable } from '../../../lib/pure/assert.ts'
import { ByteReader, ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import { type Operation, readOperation, writeOperation } from './transaction.ts'

/**
 * `lock-delay`: the time after the end of a session in which the keys that it had locked cannot be
 * locked again.
 */
export type ExpiringKind = 'session' | 'key' | 'lock-delay'

/** A session, key or lock delay that expires. */
export interface Expiry {
  readonly kind: ExpiringKind
  /** id of the session in ASCII, or the key */
  readonly id: Uint8Array
  /**
   * index of the entry that created or last renewed it; an `expire` command with another index has
   * no effect
   */
  readonly index: number
}

export interface Lifetime extends Expiry {
  readonly lifetimeMs: number
}

/** What happens to the keys that a session has locked when it ends: unlocked, or deleted. */
export type SessionBehavior = 'release' | 'delete'

/**
 * A session to be created. The id is generated before the command is proposed: `apply` must not use
 * randomness.
 */
export interface NewSession {
  /** lower-case UUID, as Consul's clients expect it */
  readonly id: string
  readonly name: string
  readonly node: string
  readonly behavior: SessionBehavior
  /**
   * Minimum time until the session expires after it was created or renewed; 0: it never expires.
   */
  readonly ttlMs: number
  /** Minimum time for which the keys of this session cannot be locked after its end. */
  readonly lockDelayMs: number
}

export interface Session extends NewSession {
  readonly createIndex: number
  /** index of the entry that created or last renewed it */
  readonly renewIndex: number
}

/** How many versions of the keys with a prefix are kept. */
export interface VersionBounds {
  readonly prefix: Uint8Array
  /** 0: none */
  readonly bytesMax: number
  readonly ageMsMax: number
}

/** A log index, or a time of the log in Unix ms. */
export interface Moment {
  readonly kind: 'index' | 'time'
  readonly value: number
}

/** Change of one log entry: takes effect as a whole, or not at all. */
export type KvCommand =
  | { readonly kind: 'set'; readonly pairs: readonly KvPair[] }
  | { readonly kind: 'delete'; readonly key: Uint8Array }
  /**
   * Runs in order, each operation on the result of those before it. If one fails, none takes
   * effect.
   */
  | { readonly kind: 'transaction'; readonly operations: readonly Operation[] }
  | { readonly kind: 'create-session'; readonly session: NewSession }
  | { readonly kind: 'renew-session'; readonly id: string }
  | { readonly kind: 'destroy-session'; readonly id: string }
  /**
   * The leader's clock says that these have expired. Each is checked by itself: it may have been
   * renewed since.
   */
  | { readonly kind: 'expire'; readonly expiries: readonly Expiry[] }
  /* The commands of versions/writer.ts. They need feature level 4. */
  | ({ readonly kind: 'keep-versions' } & VersionBounds)
  | { readonly kind: 'trim-versions'; readonly prefix: Uint8Array }
  | { readonly kind: 'roll-back'; readonly prefix: Uint8Array; readonly to: Moment }

export interface KvPair {
  readonly key: Uint8Array
  readonly value: Uint8Array
}

/** Only `set` and `delete`; unchanged since the first release. */
const VERSION_1 = 1
/** All other commands. */
const VERSION_2 = 2

const SET = 1
const DELETE = 2
const TRANSACTION = 3
const CREATE_SESSION = 4
const RENEW_SESSION = 5
const DESTROY_SESSION = 6
const EXPIRE = 7
const KEEP_VERSIONS = 8
const TRIM_VERSIONS = 9
const ROLL_BACK = 10
/** Not a command, but the author of the one that follows. */
const AUTHOR = 11

/** Stored as the position in the list: append only. */
const EXPIRING_KINDS: readonly ExpiringKind[] = ['session', 'key', 'lock-delay']
/** Stored as the position in the list: append only. */
const BEHAVIORS: readonly SessionBehavior[] = ['release', 'delete']

/** version (u8), kind (u8) */
const HEADER_BYTES = 2
/** u32 before each key and value */
const LENGTH_BYTES = 4

export function encodeCommand(command: KvCommand): Uint8Array {
  switch (command.kind) {
    case 'set': {
      const writer = new ByteWriter(encodedLength(command.pairs)).u8(VERSION_1).u8(SET)
      for (const pair of command.pairs) writer.bytes(pair.key).bytes(pair.value)
      return writer.view()
    }
    case 'delete': {
      const capacity = HEADER_BYTES + LENGTH_BYTES + command.key.length
      return new ByteWriter(capacity).u8(VERSION_1).u8(DELETE).bytes(command.key).view()
    }
    case 'transaction':
      return encodeList(TRANSACTION, command.operations, writeOperation)
    case 'create-session':
      return encodeList(CREATE_SESSION, [command.session], writeSession)
    case 'renew-session':
      return new ByteWriter().u8(VERSION_2).u8(RENEW_SESSION).ascii(command.id).view()
    case 'destroy-session':
      return new ByteWriter().u8(VERSION_2).u8(DESTROY_SESSION).ascii(command.id).view()
    case 'expire':
      return encodeList(EXPIRE, command.expiries, writeExpiry)
    case 'keep-versions':
      return withPrefix(KEEP_VERSIONS, command).f64(command.bytesMax).f64(command.ageMsMax).view()
    case 'trim-versions':
      return withPrefix(TRIM_VERSIONS, command).view()
    case 'roll-back': {
      const { kind, value } = command.to
      return withPrefix(ROLL_BACK, command)
        .u8(Number(kind === 'time'))
        .f64(value)
        .view()
    }
    default:
      return unreachable(command)
  }
}

function withPrefix(kind: number, { prefix }: { readonly prefix: Uint8Array }): ByteWriter {
  return new ByteWriter().u8(VERSION_2).u8(kind).bytes(prefix)
}

/** Adds who has sent a command, for the versions that it makes. Needs feature level 4. */
export function withAuthor(command: Uint8Array, author: Uint8Array): Uint8Array {
  const writer = new ByteWriter(HEADER_BYTES + LENGTH_BYTES + author.length + command.length)
  return writer.u8(VERSION_2).u8(AUTHOR).bytes(author).raw(command).view()
}

const NO_AUTHOR = new Uint8Array(0)

/** Like `decodeCommand`, also for what `withAuthor` wrote. @throws DecodeError */
export function decodeWithAuthor(bytes: Uint8Array): { command: KvCommand; author: Uint8Array } {
  if (bytes[0] !== VERSION_2 || bytes[1] !== AUTHOR)
    return { command: decodeCommand(bytes), author: NO_AUTHOR }
  const reader = new ByteReader(bytes, HEADER_BYTES)
  const author = reader.bytes()
  return { command: decodeCommand(reader.raw(reader.remaining)), author }
}

/**
 * Decodes what `encodeCommand` wrote. Keys and values are views of `bytes`.
 * @throws DecodeError
 */
export function decodeCommand(bytes: Uint8Array): KvCommand {
  const reader = new ByteReader(bytes)
  const version = reader.u8()
  const kind = reader.u8()
  if (version === VERSION_1) return decodeVersion1(kind, reader)
  if (version !== VERSION_2) throw new DecodeError(`unknown version of a command: ${version}`)
  const command = decodeVersion2(kind, reader)
  reader.end()
  return command
}

function decodeVersion1(kind: number, reader: ByteReader): KvCommand {
  if (kind === SET) {
    return {
      kind: 'set',
      pairs: readToEnd(reader, () => ({ key: reader.bytes(), value: reader.bytes() })),
    }
  }
  if (kind !== DELETE) throw new DecodeError(`unknown kind of command ${kind} in version 1`)
  const key = reader.bytes()
  reader.end()
  return { kind: 'delete', key }
}

function decodeVersion2(kind: number, reader: ByteReader): KvCommand {
  switch (kind) {
    case TRANSACTION:
      return { kind: 'transaction', operations: readToEnd(reader, readOperation) }
    case CREATE_SESSION:
      return { kind: 'create-session', session: readSession(reader) }
    case RENEW_SESSION:
      return { kind: 'renew-session', id: reader.ascii() }
    case DESTROY_SESSION:
      return { kind: 'destroy-session', id: reader.ascii() }
    case EXPIRE:
      return { kind: 'expire', expiries: readToEnd(reader, readExpiry) }
    case KEEP_VERSIONS: {
      const prefix = reader.bytes()
      return { kind: 'keep-versions', prefix, bytesMax: reader.f64(), ageMsMax: reader.f64() }
    }
    case TRIM_VERSIONS:
      return { kind: 'trim-versions', prefix: reader.bytes() }
    case ROLL_BACK:
      return { kind: 'roll-back', prefix: reader.bytes(), to: readMoment(reader) }
    default:
      throw new DecodeError(`unknown kind of command ${kind} in version 2`)
  }
}

/** The number of items is not encoded: they end with the command. */
function encodeList<T>(
  kind: number,
  items: readonly T[],
  write: (writer: ByteWriter, item: T) => void,
): Uint8Array {
  const writer = new ByteWriter().u8(VERSION_2).u8(kind)
  for (const item of items) write(writer, item)
  return writer.view()
}

function readToEnd<T>(reader: ByteReader, read: (reader: ByteReader) => T): T[] {
  const items: T[] = []
  while (reader.remaining > 0) items.push(read(reader))
  return items
}

function encodedLength(pairs: readonly KvPair[]): number {
  let length = HEADER_BYTES
  for (const { key, value } of pairs) length += 2 * LENGTH_BYTES + key.length + value.length
  return length
}

export function writeExpiry(writer: ByteWriter, { kind, id, index }: Expiry): void {
  writer.u8(EXPIRING_KINDS.indexOf(kind)).bytes(id).f64(index)
}

/** @throws DecodeError */
export function readExpiry(reader: ByteReader): Expiry {
  const code = reader.u8()
  const kind = EXPIRING_KINDS[code]
  if (kind === undefined) throw new DecodeError(`unknown kind of expiry ${code}`)
  return { kind, id: reader.bytes(), index: reader.f64() }
}

function writeSession(writer: ByteWriter, session: NewSession): void {
  writer
    .ascii(session.id)
    .bytes(Buffer.from(session.name))
    .bytes(Buffer.from(session.node))
    .u8(BEHAVIORS.indexOf(session.behavior))
    .f64(session.ttlMs)
    .f64(session.lockDelayMs)
}

function readSession(reader: ByteReader): NewSession {
  const id = reader.ascii()
  const name = readUtf8(reader)
  const node = readUtf8(reader)
  const code = reader.u8()
  const behavior = BEHAVIORS[code]
  if (behavior === undefined) throw new DecodeError(`unknown behavior of a session ${code}`)
  return { id, name, node, behavior, ttlMs: reader.f64(), lockDelayMs: reader.f64() }
}

function readMoment(reader: ByteReader): Moment {
  const code = reader.u8()
  if (code > 1) throw new DecodeError(`unknown kind of moment ${code}`)
  return { kind: code === 0 ? 'index' : 'time', value: reader.f64() }
}

function readUtf8(reader: ByteReader): string {
  const bytes = reader.bytes()
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes)
  } catch {
    throw new DecodeError('name or node of a session is not UTF-8')
  }
}

/*
 * Fast-path sets: `set` of one key that is neither empty nor reserved. Most commands are of this
 * kind, so they are read in place, without a ByteReader and without objects for command and pair.
 */

/** Offset of the key: behind version, kind and length. */
const KEY_OFFSET = HEADER_BYTES + LENGTH_BYTES
/** Size of the command without key and value. */
const FAST_SET_OVERHEAD_BYTES = KEY_OFFSET + LENGTH_BYTES

/** Returns the length of the key, or -1 if the command is not a fast-path set. */
export function fastSetKeyLength(command: Uint8Array): number {
  if (command.length < FAST_SET_OVERHEAD_BYTES) return -1
  if (command[0] !== VERSION_1 || command[1] !== SET) return -1
  const keyLength = u32(command, HEADER_BYTES)
  const valueLength = command.length - FAST_SET_OVERHEAD_BYTES - keyLength
  // Reserved keys begin with a NUL byte.
  if (valueLength < 0 || keyLength === 0 || command[KEY_OFFSET] === 0) return -1
  return u32(command, KEY_OFFSET + keyLength) === valueLength ? keyLength : -1
}

/** Offset of the key in a buffer in which a fast-path set begins at `commandOffset`. */
export function keyOffset(commandOffset: number): number {
  return commandOffset + KEY_OFFSET
}

/** Offset of the value, like `keyOffset`. */
export function valueOffset(commandOffset: number, keyLength: number): number {
  return commandOffset + FAST_SET_OVERHEAD_BYTES + keyLength
}

/** Size of key and value together. */
export function keyValueBytes(command: Uint8Array): number {
  return command.length - FAST_SET_OVERHEAD_BYTES
}

/** Returns views of key and value, or null if the command is not a fast-path set. */
export function decodeFastSet(command: Uint8Array): KvPair | null {
  const keyLength = fastSetKeyLength(command)
  if (keyLength === -1) return null
  const key = command.subarray(KEY_OFFSET, KEY_OFFSET + keyLength)
  return { key, value: command.subarray(FAST_SET_OVERHEAD_BYTES + keyLength) }
}

function u32(bytes: Uint8Array, at: number): number {
  const a = bytes[at] as number
  const b = bytes[at + 1] as number
  const c = bytes[at + 2] as number
  const d = bytes[at + 3] as number
  return (a | (b << 8) | (c << 16) | (d << 24)) >>> 0
}

/** Whether the command only renews a session. */
export function isRenewal(command: Uint8Array): boolean {
  return command[0] === VERSION_2 && command[1] === RENEW_SESSION
}
