import { ByteWriter, DecodeError } from '../../lib/pure/bytes.ts'
import { crc32c } from '../../lib/pure/crc32c.ts'

/**
 * A frame of a Raft connection, little-endian:
 *
 *     length of the body u32 | CRC-32C of the body u32 | body; its first byte is one of `BODY_TYPE`
 */
export const FRAME_HEADER_BYTES = 8

/** Longest body between verified peers; far above what the Raft core sends in one step. */
export const BODY_BYTES_MAX = 16 * 1024 * 1024

/** First byte of a body. On the wire: never change a number or use it for something else. */
export const BODY_TYPE = {
  hello: 1,
  welcome: 2,
  refusal: 3,
  messages: 4,
  ping: 5,
  pong: 6,
  chunk: 7,
  chunkAnswer: 8,
  notice: 9,
  renew: 10,
} as const

/** Builds a frame whose body is what `write` appends. */
export function encodeFrame(write: (body: ByteWriter) => void, capacity = 256): Uint8Array {
  const writer = new ByteWriter(FRAME_HEADER_BYTES + capacity)
  const length = writer.reserveU32()
  const crc = writer.reserveU32()
  write(writer)
  writer.setU32(length, writer.length - FRAME_HEADER_BYTES)
  writer.setU32(crc, crc32c(writer.view(), FRAME_HEADER_BYTES, writer.length))
  return writer.view()
}

/** Splits a byte stream, whatever pieces it arrives in, into the bodies of its frames. */
export class FrameReader {
  /** A frame with a longer body is refused as soon as its header is read, before memory is used for it. */
  bodyBytesMax: number
  #chunks: Uint8Array[] = []
  #buffered = 0
  /** bytes that must be buffered before the next frame can be read */
  #needed = FRAME_HEADER_BYTES

  constructor(bodyBytesMax: number) {
    this.bodyBytesMax = bodyBytesMax
  }

  /** Bytes of a frame that is not complete yet. */
  get buffered(): number {
    return this.#buffered
  }

  /**
   * Returns the bodies that this chunk completes. They are views of the chunk where possible, so do not reuse its memory.
   * @throws DecodeError; the start of the next frame is then unknown, and the connection has to be closed
   */
  push(chunk: Uint8Array): readonly Uint8Array[] {
    this.#chunks.push(chunk)
    this.#buffered += chunk.length
    if (this.#buffered < this.#needed) return []
    const bytes = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks)
    const { bodies, end, needed } = this.#split(bytes)
    this.#chunks = end < bytes.length ? [bytes.subarray(end)] : []
    this.#buffered = bytes.length - end
    this.#needed = needed
    return bodies
  }

  #split(bytes: Uint8Array): { bodies: Uint8Array[]; end: number; needed: number } {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
    const bodies: Uint8Array[] = []
    let at = 0
    for (;;) {
      const start = at + FRAME_HEADER_BYTES
      if (start > bytes.length) return { bodies, end: at, needed: FRAME_HEADER_BYTES }
      const length = view.getUint32(at, true)
      if (length === 0 || length > this.bodyBytesMax) {
        throw new DecodeError(`a frame of ${length} bytes; 1 to ${this.bodyBytesMax} are allowed`)
      }
      const end = start + length
      if (end > bytes.length) return { bodies, end: at, needed: FRAME_HEADER_BYTES + length }
      if (crc32c(bytes, start, end) !== view.getUint32(at + 4, true)) {
        throw new DecodeError('a frame with a wrong checksum')
      }
      bodies.push(bytes.subarray(start, end))
      at = end
    }
  }
}
