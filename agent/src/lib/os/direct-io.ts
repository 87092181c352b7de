/**
 * Shorter paths through `net.Socket` for the unix sockets of nginx, which carry one small request at a time. Node allocates
 * 64 KiB and an ArrayBuffer for each read, and a request object and a callback for each write.
 *
 * With plain sockets the agent needs 10 % more CPU time for a local read (40.1 instead of 36.5 µs), and 3 to 6 % more for a
 * write (Node 26, one node behind nginx, 64 connections).
 *
 * They use fields that Node does not document. So `verifyDirectIo` first tries them on a connection of its own. Unless they
 * behave as expected there, all sockets work as usual.
 */

import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { fstatSync, writeSync } from 'node:fs'
import { connect, createServer, type Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { messageOf } from '../pure/error-message.ts'

interface Internals {
  [field: symbol]: unknown
  /** null once the socket is closed */
  readonly _handle?: { readonly fd?: number; useUserBuffer?(buffer: Buffer): void } | null
}

/** Each step of the trial needs two or three turns of the event loop. */
const TRIAL_TURNS_MAX = 1_000

/** Every read goes here first. It is copied before the next one. */
const received = Buffer.allocUnsafeSlow(128 * 1024)
const descriptors = new WeakMap<Duplex, number>()
let verification: Promise<string | null> | null = null
let isVerified = false

/**
 * Enables `useDirectIo` if this version of Node passes the trial, which runs once in a process.
 * @returns why direct I/O stays off, or null
 */
export function verifyDirectIo(): Promise<string | null> {
  verification ??= tryDirectIo().then(problem => {
    isVerified = problem === null
    return problem
  })
  return verification
}

/**
 * Sets Node's option `onread`, which a server does not offer for the sockets that it accepts, and allows `writeAtOnce`. The
 * socket emits the same events as before. Does nothing unless `verifyDirectIo` has succeeded.
 * @param socket just accepted, and without TLS
 */
export function useDirectIo(socket: Socket): void {
  if (isVerified) attach(socket, length => deliver(socket, length))
}

/** @returns false if Node lacks one of the fields */
function attach(socket: Socket, onRead: (length: number) => boolean): boolean {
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

/** @returns whether Node may go on reading */
function deliver(socket: Socket, length: number): boolean {
  const chunk = Buffer.allocUnsafe(length)
  received.copy(chunk, 0, 0, length)
  if (!socket.readableFlowing || socket.readableLength > 0) return socket.push(chunk)
  // `push` would do the same, and schedule a further read of a socket that is reading.
  socket.emit('data', chunk)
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

/** @returns what differs from the expected behavior, or null */
export async function tryDirectIo(): Promise<string | null> {
  // An abstract socket needs no directory, and leaves no file.
  const path = `\0raft-nginx-${randomUUID()}`
  const server = createServer()
  const sockets: Socket[] = []
  server.on('connection', socket => sockets.push(socket.on('error', ignore)))
  try {
    await once(server.listen(path), 'listening')
    const client = connect(path).on('error', ignore)
    sockets.push(client)
    await expectSoon('no connection was accepted', () => sockets.length === 2)
    await exchange(client, sockets[1] as Socket)
    return null
  } catch (error) {
    return messageOf(error)
  } finally {
    for (const socket of sockets) socket.destroy()
    server.close()
  }
}

/** Does with `socket` what the servers do. @throws Error at the first difference */
async function exchange(client: Socket, socket: Socket): Promise<void> {
  const seen = { directBytes: 0, request: '', response: '' }
  const onRead = (length: number): boolean => {
    seen.directBytes += length
    return Number.isInteger(length) && length > 0 && deliver(socket, length)
  }
  if (!attach(socket, onRead)) throw new Error('a socket lacks the expected fields')
  socket.on('data', chunk => (seen.request += String(chunk)))
  client.on('data', chunk => (seen.response += String(chunk)))

  client.write('ping')
  await expectSoon('a read did not arrive', () => seen.request === 'ping' && seen.directBytes === 4)

  // A wrong descriptor could be that of the Raft log.
  if (!fstatSync(descriptors.get(socket) ?? -1).isSocket())
    throw new Error('the descriptor is not that of a socket')
  writeAtOnce(socket, 'pong')
  await expectSoon('a write did not arrive', () => seen.response === 'pong')

  socket.pause()
  await new Promise(resolve => client.end(' again', () => resolve(null)))
  await nextTurn()
  if (seen.request !== 'ping') throw new Error('a paused socket emitted data')
  socket.resume()
  const isComplete = () => seen.request === 'ping again' && socket.readableEnded
  await expectSoon('a socket did not resume reading', isComplete)
}

/** Counts turns and not time, so that a busy host does not fail the trial. */
async function expectSoon(problem: string, holds: () => boolean): Promise<void> {
  for (let turns = 0; !holds(); turns++) {
    if (turns === TRIAL_TURNS_MAX) throw new Error(problem)
    await nextTurn()
  }
}

/** A socket that has failed does not meet the next expectation. */
function ignore(): void {}
