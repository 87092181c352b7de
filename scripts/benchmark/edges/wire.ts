/**
 * The process that makes links long. A parent's address is a port of this process on 127.0.0.1, and the parent listens on
 * the same port of 127.0.0.2. Every byte of a link, its TLS handshake too, passes here with a delay.
 */

import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { offer } from './remote.ts'

/** With more bytes under way in one direction, the sender has to wait. */
const WINDOW_BYTES = 1024 * 1024

let connections = 0

function pass(from: Socket, to: Socket, delayMs: number): void {
  let underWay = 0
  from.on('data', bytes => {
    underWay += bytes.length
    if (underWay > WINDOW_BYTES) from.pause()
    const onWritten = (): void => {
      underWay -= bytes.length
      if (underWay <= WINDOW_BYTES) from.resume()
    }
    setTimeout(() => to.write(bytes, onWritten), delayMs)
  })
  from.on('error', () => {})
  from.on('close', () => setTimeout(() => to.destroySoon(), delayMs))
}

function accept(child: Socket, port: number, roundTripMs: number): void {
  // Parents tell their children apart by address, as on a real network.
  const number = connections++
  const localAddress = `127.1.${Math.floor(number / 250) % 250}.${(number % 250) + 1}`
  const parent = connect({ host: '127.0.0.2', port, localAddress, noDelay: true })
  pass(child, parent, roundTripMs / 2)
  pass(parent, child, roundTripMs / 2)
}

const functions = {
  async open({ ports, roundTripMs }: { ports: readonly number[]; roundTripMs: number }) {
    for (const port of ports) {
      const server = createServer({ noDelay: true }, child => accept(child, port, roundTripMs))
      await once(server.listen({ host: '127.0.0.1', port, backlog: 4096 }), 'listening')
    }
  },
}

export type Wire = typeof functions

offer(functions)
