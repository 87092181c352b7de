import { folded } from './crc32c-folding.ts'

/** Bytes that one step of the fast loop takes. */
const STEP_BYTES = 16
/** For shorter input, creating a `DataView` costs more than it saves. */
const LONG_BYTES = 64
/** Shorter input gains little from being folded first. */
const FOLDED_BYTES_MIN = 8 * 1024

/** For slicing-by-16: `TABLE[0x100 * k + b]` is the checksum of byte `b` followed by `k` zero bytes. */
const TABLE = makeTable()

function makeTable(): Int32Array {
  const table = new Int32Array(0x100 * STEP_BYTES)
  for (let byte = 0; byte < 0x100; byte++) {
    let crc = byte
    for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ 0x82f63b78 : crc >>> 1
    table[byte] = crc
  }
  for (let at = 0x100; at < table.length; at++) {
    const crc = table[at - 0x100] as number
    table[at] = (crc >>> 8) ^ (table[crc & 0xff] as number)
  }
  return table
}

/** The checksum of four bytes, little-endian, followed by `zeros` zero bytes. */
function ofWord(table: Int32Array, word: number, zeros: number): number {
  return (
    (table[0x100 * (zeros + 3) + (word & 0xff)] as number) ^
    (table[0x100 * (zeros + 2) + ((word >>> 8) & 0xff)] as number) ^
    (table[0x100 * (zeros + 1) + ((word >>> 16) & 0xff)] as number) ^
    (table[0x100 * zeros + (word >>> 24)] as number)
  )
}

/**
 * CRC-32C (Castagnoli, RFC 3720 appendix B.4), which detects every burst of up to 32 changed bits.
 * `zlib.crc32` is another polynomial: it cannot read the checksums on disk.
 * @param start first byte, inclusive
 * @param end last byte, exclusive
 */
export function crc32c(bytes: Uint8Array, start = 0, end = bytes.length): number {
  const isLong = end - start >= FOLDED_BYTES_MIN && end <= bytes.length
  const rest = isLong ? folded(bytes.subarray(start, end)) : null
  return rest === null ? byTable(-1, bytes, start, end) : byTable(0, rest, 0, rest.length)
}

function byTable(initial: number, bytes: Uint8Array, start: number, end: number): number {
  const table = TABLE
  // Signed 32-bit arithmetic: V8 would allocate a heap number per step for unsigned values.
  let crc = initial
  let at = start
  if (end - start >= LONG_BYTES && end <= bytes.length) {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
    for (; at + STEP_BYTES <= end; at += STEP_BYTES) {
      crc =
        ofWord(table, view.getInt32(at + 12, true), 0) ^
        ofWord(table, view.getInt32(at + 8, true), 4) ^
        ofWord(table, view.getInt32(at + 4, true), 8) ^
        ofWord(table, view.getInt32(at, true) ^ crc, 12)
    }
  }
  for (; at < end; at++) crc = (crc >>> 8) ^ (table[(crc ^ (bytes[at] as number)) & 0xff] as number)
  return ~crc >>> 0
}
