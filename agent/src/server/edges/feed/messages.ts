/**
 * The messages between a parent and its child. The first byte is the kind. Edges may be many releases behind, so a reader ignores
 * kinds that it does not know, and bytes after the fields that it knows.
 *
 *     parent                            child
 *       advert ─────────────────────────▶        on each new link; the child may compare it with others and close
 *             ◀────────────────────────── join
 *       accepted ───────────────────────▶
 *             ◀────────────────────────── from
 *       batch, batch, … ────────────────▶
 *       gap ────────────────────────────▶        the parent lacks the next entry, and sends no more batches
 *             ◀────────────────────────── want-snapshot
 *       wait, …, snapshot ──────────────▶
 *       chunk, … ◀──────────────────────▶ read, …
 *             ◀────────────────────────── from
 */
import { ByteReader, ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import type { TreeHost } from '../links/link-api.ts'
import { SIGNED } from './signatures.ts'

/** A voter has depth 0. An edge at this depth feeds nobody. */
export const DEPTH_MAX = 4
/** Other parents that an advertisement names. */
export const OTHERS_MAX = 6
export const HANDOVERS_MAX = 16
export const NONCE_BYTES = 16

/**
 * - `full`: it has as many children as it wants, but takes one that finds no other parent
 * - `leader`: it leads, and a follower can feed
 */
const STANCES = ['open', 'full', 'leader'] as const

/** What a parent says of itself. None of it is proven: it only helps to choose. */
export interface Advertisement {
  /** From the voter down to the parent. Its length is the depth of the child. */
  readonly path: readonly string[]
  readonly stance: (typeof STANCES)[number]
  /** It is connected to the voters, and its data are young. */
  readonly isFresh: boolean
  readonly index: number
  readonly children: number
  /** Empty if unknown. */
  readonly leader: string
  readonly others: readonly TreeHost[]
}

/** A voter's response to a nonce. See probes.ts. */
export interface ClockAnswer {
  readonly nonce: Uint8Array
  readonly lists: readonly Uint8Array[]
  readonly signed: Uint8Array
}

export type Down =
  | { readonly kind: 'batch' | 'snapshot'; readonly bytes: Uint8Array }
  | { readonly kind: 'advert'; readonly advert: Advertisement }
  | {
      readonly kind: 'accepted'
      readonly advert: Advertisement
      readonly handovers: readonly Uint8Array[]
    }
  | { readonly kind: 'gap' | 'wait' }
  | { readonly kind: 'chunk'; readonly bytes: Uint8Array }
  | ({ readonly kind: 'clock' } & ClockAnswer)

export type Up =
  /** `index`: what it has applied. `insists`: it knows that this is the leader. */
  | { readonly kind: 'join'; readonly insists: boolean; readonly index: number }
  /** The batches after `index`; a snapshot at `index` or later; its chunk at the offset `index`. */
  | { readonly kind: 'from' | 'want-snapshot' | 'read'; readonly index: number }
  /** No more batches until the next `from`. */
  | { readonly kind: 'halt' }
  /** Whether it would take another child. */
  | { readonly kind: 'room'; readonly hasRoom: boolean }
  | { readonly kind: 'probe'; readonly nonce: Uint8Array }

const DOWN = { advert: 16, accepted: 17, gap: 18, wait: 19, chunk: 20, clock: 21 } as const
const UP = { join: 1, from: 2, 'want-snapshot': 3, read: 4, halt: 5, room: 6, probe: 7 } as const

export function encodeDown(message: Down): Uint8Array {
  const begin = (kind: keyof typeof DOWN, bytes?: number) => new ByteWriter(bytes).u8(DOWN[kind])
  switch (message.kind) {
    case 'batch':
    case 'snapshot':
      return message.bytes
    case 'advert':
      return begin('advert').bytes(encodeAdvert(message.advert)).view()
    case 'accepted':
      return writeList(begin('accepted').bytes(encodeAdvert(message.advert)), message.handovers)
    case 'chunk':
      return begin('chunk', message.bytes.length + 5)
        .bytes(message.bytes)
        .view()
    case 'clock':
      return writeList(begin('clock').raw(message.nonce).bytes(message.signed), message.lists)
    default:
      return Uint8Array.of(DOWN[message.kind])
  }
}

/** Null: a kind of a later release. @throws DecodeError */
export function decodeDown(bytes: Uint8Array): Down | null {
  const reader = new ByteReader(bytes)
  switch (reader.u8()) {
    case SIGNED.batch:
      return { kind: 'batch', bytes }
    case SIGNED.snapshot:
      return { kind: 'snapshot', bytes }
    case DOWN.advert:
      return { kind: 'advert', advert: decodeAdvert(reader.bytes()) }
    case DOWN.accepted: {
      const advert = decodeAdvert(reader.bytes())
      return { kind: 'accepted', advert, handovers: readList(reader, HANDOVERS_MAX, bytesOf) }
    }
    case DOWN.gap:
      return { kind: 'gap' }
    case DOWN.wait:
      return { kind: 'wait' }
    case DOWN.chunk:
      return { kind: 'chunk', bytes: reader.bytes() }
    case DOWN.clock: {
      const nonce = reader.raw(NONCE_BYTES)
      const signed = reader.bytes()
      return { kind: 'clock', nonce, signed, lists: readList(reader, 2 * DEPTH_MAX, bytesOf) }
    }
    default:
      return null
  }
}

export function encodeUp(message: Up): Uint8Array {
  const writer = new ByteWriter(32).u8(UP[message.kind])
  if ('index' in message) writer.f64(message.index)
  if (message.kind === 'join') writer.u8(Number(message.insists))
  if (message.kind === 'room') writer.u8(Number(message.hasRoom))
  if (message.kind === 'probe') writer.raw(message.nonce)
  return writer.view()
}

/** Null: a kind of a later release. @throws DecodeError */
export function decodeUp(bytes: Uint8Array): Up | null {
  const reader = new ByteReader(bytes)
  switch (reader.u8()) {
    case UP.join:
      return { kind: 'join', index: reader.f64(), insists: reader.u8() === 1 }
    case UP.from:
      return { kind: 'from', index: reader.f64() }
    case UP['want-snapshot']:
      return { kind: 'want-snapshot', index: reader.f64() }
    case UP.read:
      return { kind: 'read', index: reader.f64() }
    case UP.halt:
      return { kind: 'halt' }
    case UP.room:
      return { kind: 'room', hasRoom: reader.u8() === 1 }
    case UP.probe:
      return { kind: 'probe', nonce: reader.raw(NONCE_BYTES) }
    default:
      return null
  }
}

function encodeAdvert(advert: Advertisement): Uint8Array {
  const writer = new ByteWriter().u8(STANCES.indexOf(advert.stance)).u8(Number(advert.isFresh))
  writer.f64(advert.index).u32(advert.children).ascii(advert.leader).u8(advert.path.length)
  for (const name of advert.path) writer.ascii(name)
  writer.u8(advert.others.length)
  for (const { name, key, address } of advert.others) {
    writer
      .ascii(name)
      .ascii(key)
      .ascii(address ?? '')
  }
  return writer.view()
}

function decodeAdvert(bytes: Uint8Array): Advertisement {
  const reader = new ByteReader(bytes)
  const advert = {
    stance: STANCES[reader.u8()] ?? 'full',
    isFresh: reader.u8() === 1,
    index: reader.f64(),
    children: reader.u32(),
    leader: reader.ascii(),
    path: readList(reader, DEPTH_MAX, () => reader.ascii()),
    others: readList(reader, OTHERS_MAX, () => ({
      name: reader.ascii(),
      key: reader.ascii(),
      address: reader.ascii(),
    })),
  }
  if (advert.path.length === 0) throw new DecodeError('the path of a parent is empty')
  return advert
}

function writeList(writer: ByteWriter, items: readonly Uint8Array[]): Uint8Array {
  writer.u8(items.length)
  for (const item of items) writer.bytes(item)
  return writer.view()
}

function readList<Item>(
  reader: ByteReader,
  most: number,
  read: (reader: ByteReader) => Item,
): Item[] {
  const length = reader.u8()
  if (length > most) throw new DecodeError(`a list has ${length} items, the limit is ${most}`)
  return Array.from({ length }, () => read(reader))
}

function bytesOf(reader: ByteReader): Uint8Array {
  return reader.bytes()
}
