import type { Duplex } from 'node:stream'
import { type ByteWriter, DecodeError } from '../../../lib/pure/bytes.ts'
import { encodeFrame, FrameReader } from '../../../store/peers/frame.ts'

export interface MessageListener {
  onMessage(message: Uint8Array): void
  /** A frame was malformed or too long, or `onMessage` has thrown a `DecodeError`. Nothing is delivered after it. */
  onMalformed(error: DecodeError): void
}

/** Whole messages on a stream of bytes, each in a frame of `peers/frame.ts`. */
export class MessageStream {
  readonly stream: Duplex
  readonly #reader: FrameReader
  #listener: MessageListener | null = null

  constructor(stream: Duplex, bytesMax: number) {
    this.stream = stream
    this.#reader = new FrameReader(bytesMax)
  }

  /** @param early bytes that were read from the stream before */
  listen(listener: MessageListener, early: Buffer | null = null): void {
    this.#listener = listener
    this.stream.on('data', (chunk: Buffer) => this.#onData(chunk))
    if (early !== null) this.#onData(early)
  }

  /** @returns false: the stream's buffer is full */
  send(write: (body: ByteWriter) => void, capacity: number): boolean {
    return this.stream.writable && this.stream.write(encodeFrame(write, capacity))
  }

  #onData(chunk: Buffer): void {
    const listener = this.#listener
    if (listener === null) return
    try {
      for (const message of this.#reader.push(chunk)) listener.onMessage(message)
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error
      this.#listener = null
      listener.onMalformed(error)
    }
  }
}
