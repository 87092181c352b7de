/**
 * Shorter ways through `net.Socket` for the unix sockets of nginx, which carry one small request at a time. Node allocates
 * 64 KiB and an ArrayBuffer for each read, and a request object and a callback for each write.
 *
 * Both functions use fields that Node does not document. Where those are missing, the socket works as usual.
 */

import { writeSync } from 'node:fs'
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'

interface Internals {
  [field: symbol]: unknown
  /** null once the socket is closed */
  readonly _handle?: { readonly fd?: number; useUserBuffer?(buffer: Buffer): void } | null
}

/** Every read goes here first. It is copied before the next one. */
const received = Buffer.allocUnsafeSlow(128 * 1024)
const descriptors = new WeakMap<Duplex, number>()

/**
 * Sets Node's option `onread`, which a server does not offer for the sockets that it accepts, and allows `writeAtOnce`. The
 * socket emits the same events as before.
 * @param socket just accepted, and without TLS
 * @returns false if this version of Node does not allow it
 */
export function useDirectIo(socket: Socket): boolean {
  const internals = socket as unknown as Internals
  const handle = internals._handle
  const fields = Object.getOwnPropertySymbols(socket)
  const buffer = fields.find(({ description }) => description === 'kBuffer')
  const callback = fields.find(({ description }) => description === 'kBufferCb')
  if (!buffer || !callback || !handle?.useUserBuffer || handle.fd === undefined) return false
  internals[buffer] = received
  internals[callback] = onRead
  handle.useUserBuffer(received)
  descriptors.set(socket, handle.fd)
  return true
}

function onRead(this: Socket, length: number): boolean {
  const chunk = Buffer.allocUnsafe(length)
  received.copy(chunk, 0, 0, length)
  if (!this.readableFlowing || this.readableLength > 0) return this.push(chunk)
  // `push` would do the same, and schedule a further read of a socket that is reading.
  this.emit('data', chunk)
  return true
}

/**
 * Gives the kernel as much as it takes now. The caller passes the rest to `socket.write`, which also reports errors.
 * @param data text has one byte for each character
 * @returns the number of bytes written
 */
export function writeAtOnce(socket: Duplex, data: string | Uint8Array): number {
  const descriptor = descriptors.get(socket)
  // The descriptor of a destroyed socket may belong to another file by now. Such a socket is not writable.
  if (descriptor === undefined || !socket.writable || socket.writableLength > 0) return 0
  try {
    return typeof data === 'string'
      ? writeSync(descriptor, data, null, 'latin1')
      : writeSync(descriptor, data)
  } catch {
    return 0
  }
}
