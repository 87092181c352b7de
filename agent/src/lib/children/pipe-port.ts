/**
 * The port between the agent and a child that it does not trust. With Node's IPC, a malformed message would end the agent, and a
 * message could have any size. Here each message is its length (u32, little-endian), and then its bytes.
 */
import { EventEmitter } from 'node:events'
import type { Duplex } from 'node:stream'
import { messageOf } from '../pure/error-message.ts'
import type { Port } from './channel.ts'
import { decodePlain, encodePlain, VALUES_MAX } from './plain-data.ts'

/** The pipe's descriptor in the child. */
export const PIPE_FD = 3

const MIB = 2 ** 20
const MESSAGE_BYTES_MAX = 64 * 1024 * 1024
/** Of the messages that wait, in each direction. */
export const HELD_BYTES_MAX = 256 * 1024 * 1024
const LENGTH_BYTES = 4
/** As in Node's IPC. */
const CONGESTED_BYTES = 128 * 1024
/** An unread message counts as so many bytes besides its own. */
const WRITE_BYTES = 512

/**
 * `bytesMax` and `valuesMax` limit one message that an end receives. `unreadBytesMax` limits what it has sent, and the other
 * end has not read.
 */
const ENDS = {
  agent: { bytesMax: MESSAGE_BYTES_MAX, valuesMax: VALUES_MAX, unreadBytesMax: HELD_BYTES_MAX },
  child: { bytesMax: Infinity, valuesMax: Infinity, unreadBytesMax: Infinity },
}

export class PipePort extends EventEmitter implements Port {
  readonly #pipe: Duplex
  readonly #end: (typeof ENDS)['agent']
  readonly #onFault: (why: string) => void
  /** What is being received: a length, or the message that follows it. */
  #target = Buffer.allocUnsafe(LENGTH_BYTES)
  #isLength = true
  #filled = 0
  #unwritten = 0

  /** @param onFault the other end has broken a rule, and the pipe is closed */
  constructor(pipe: Duplex, end: keyof typeof ENDS, onFault: (why: string) => void) {
    super()
    this.#pipe = pipe
    this.#end = ENDS[end]
    this.#onFault = onFault
    // The other process has ended, which the owner of the port learns by itself.
    pipe.on('error', () => {})
    pipe.on('data', (chunk: Buffer) => {
      try {
        this.#read(chunk)
      } catch (error) {
        this.#fail(`it has sent an invalid message: ${messageOf(error)}`)
      }
    })
  }

  send(message: unknown, onWritten: (error: Error | null) => void): boolean {
    const { unreadBytesMax } = this.#end
    const bytes = encodePlain(message)
    const frame = Buffer.allocUnsafe(LENGTH_BYTES + bytes.length)
    frame.writeUInt32LE(bytes.length)
    frame.set(bytes, LENGTH_BYTES)
    this.#unwritten++
    this.#pipe.write(frame, error => {
      this.#unwritten--
      onWritten(error ?? null)
    })
    if (this.#pipe.writableLength + this.#unwritten * WRITE_BYTES > unreadBytesMax)
      this.#fail(`it has left more than ${unreadBytesMax / MIB} MiB of messages unread`)
    return this.#pipe.writableLength < CONGESTED_BYTES
  }

  #read(chunk: Buffer): void {
    for (let at = 0; at < chunk.length && !this.#pipe.destroyed;) {
      const copied = chunk.copy(this.#target, this.#filled, at)
      at += copied
      this.#filled += copied
      if (this.#filled === this.#target.length) this.#take(this.#target)
    }
  }

  #take(received: Buffer): void {
    const { bytesMax, valuesMax } = this.#end
    const isMessage = !this.#isLength
    const next = isMessage ? LENGTH_BYTES : received.readUInt32LE()
    if (next === 0 || next > bytesMax)
      throw new RangeError(`${next} bytes, where 1 byte to ${bytesMax / MIB} MiB are allowed`)
    this.#target = Buffer.allocUnsafe(next)
    this.#filled = 0
    this.#isLength = isMessage
    if (!isMessage) return
    const { value, weight } = decodePlain(received, valuesMax)
    this.emit('message', value, weight)
  }

  #fail(why: string): void {
    this.#onFault(why)
    this.#pipe.destroy()
  }
}
