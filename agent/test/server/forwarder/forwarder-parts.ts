/** For tests of the forwarder: the leader's agent, the forwarder on another host, and nginx's connections to it. */

import { equal } from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { type AddressInfo, connect, type Server, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate as nextTick } from 'node:timers/promises'
import type { Test } from 'tap'
import { type Cancel, SystemClock } from '../../../src/lib/os/clock.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { type Forwarder, startForwarder } from '../../../src/server/forwarder/forwarder.ts'
import type { Credentials } from '../../../src/store/peers/credentials.ts'
import { StreamMultiplexer } from '../../../src/store/peers/stream-multiplexer.ts'
import { StreamPool } from '../../../src/store/peers/stream-pool.ts'
import type { KeyLimits, TlsConnector } from '../../../src/store/peers/tls-connector.ts'
import { connectorOf } from '../../store/peers/tls-harness.ts'

export const self = asNodeId('node0')
export const leader = asNodeId('node1')

type Serve = (incoming: IncomingMessage, outgoing: ServerResponse) => void

export async function bodyOf(incoming: IncomingMessage): Promise<Buffer> {
  const chunks: Buffer[] = []
  for await (const chunk of incoming) chunks.push(chunk as Buffer)
  return Buffer.concat(chunks)
}

/** Starts the part of the leader's agent that receives forwarded requests. */
export async function startLeader(t: Test, credentials: Credentials, serve: Serve) {
  const connector = connectorOf(leader, credentials)
  const clock = new SystemClock()
  const http = createServer(serve)
  const arrived: Socket[] = []
  const { server } = connector.createListener(
    {
      onConnection: ({ socket, protocol }) => {
        arrived.push(socket)
        // Not `t.equal`: a connection may still arrive when the test has ended.
        equal(protocol, 'gateway')
        const onStream = (stream: unknown) => http.emit('connection', stream)
        const streams = new StreamMultiplexer(socket, { clock, onStream })
        const cancel = connector.onCredentialsChange(() => {
          if (!connector.isTrusted(socket)) streams.renew()
        })
        socket.once('close', cancel)
      },
      onRejected: () => {},
    },
    { after: (ms, task) => clock.after(ms, task), handshakeMs: 5_000, unauthenticatedMax: 64 },
  )
  const port = await listening(t, server)
  t.teardown(() => {
    for (const socket of arrived) socket.destroy()
  })
  return { connector, port, arrived }
}

export async function listening(t: Test, server: Server): Promise<number> {
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => server.close())
  return (server.address() as AddressInfo).port
}

export interface ForwarderHost {
  readonly connector: TlsConnector
  readonly forwarder: Forwarder
  readonly log: string[]
  /** all connections to the leader, closed ones included */
  readonly dialled: readonly Socket[]
  /** opens a connection to the forwarder, as nginx does */
  connect(): Client
}

/** Checks idle connections and old TLS keys 50 ms apart instead of 30 s. */
class QuickClock extends SystemClock {
  override every(ms: number, callback: () => void): Cancel {
    return super.every(ms === 30_000 ? 50 : ms, callback)
  }
}

/** Starts a forwarder on another node. @param port of the leader's agent */
export async function startForwarderHost(
  t: Test,
  credentials: Credentials,
  port: number,
  keyLimits?: KeyLimits,
): Promise<ForwarderHost> {
  const connector = connectorOf(self, credentials, { keyLimits })
  const log: string[] = []
  const dialled: Socket[] = []
  const directory = mkdtempSync(join(tmpdir(), 'forwarder-'))
  const pool = new StreamPool({
    connector: {
      createListener: (handler, limits) => connector.createListener(handler, limits),
      isTrusted: socket => connector.isTrusted(socket),
      hasOldKeys: socket => connector.hasOldKeys(socket),
      onCredentialsChange: callback => connector.onCredentialsChange(callback),
      dial: (dialling, onOpen) => {
        const socket = connector.dial(dialling, onOpen)
        dialled.push(socket)
        return socket
      },
    },
    clock: keyLimits === undefined ? new SystemClock() : new QuickClock(),
    addressOf: peer => (peer === leader ? { host: '127.0.0.1', port } : null),
    log: (_, line) => log.push(line),
  })
  const path = join(directory, 'agent.sock.relay')
  const openStream: Parameters<typeof startForwarder>[0]['openStream'] = (nodeId, onOpen) =>
    pool.openStream(asNodeId(nodeId), onOpen)
  const forwarder = await startForwarder({ path, mode: 0o600, openStream })
  t.teardown(async () => {
    await forwarder.close()
    pool.close()
    rmSync(directory, { recursive: true })
  })
  return { connector, forwarder, log, dialled, connect: () => new Client(t, path) }
}

/** One connection from nginx. */
export class Client {
  readonly socket: Socket
  closed = false
  #received = Buffer.alloc(0)

  constructor(t: Test, path: string) {
    this.socket = connect(path)
    this.socket.on('data', chunk => {
      this.#received = Buffer.concat([this.#received, chunk])
    })
    this.socket.on('close', () => {
      this.closed = true
    })
    this.socket.on('error', () => {})
    t.teardown(() => this.socket.destroy())
  }

  sendRequest(target: string, body: string | Buffer = '', to: string = leader): void {
    this.sendHead(target, body.length, to)
    this.socket.write(body)
  }

  sendHead(target: string, length: number, to: string = leader): void {
    this.socket.write(
      `POST ${target} HTTP/1.1\r\nX-Raft-To: ${to}\r\nX-Raft-Hop: 1\r\nHost: x\r\nContent-Length: ${length}\r\n\r\n`,
    )
  }

  /** The next response, or 'closed' if the connection ends without one. */
  async answer(): Promise<{ readonly status: number; readonly body: Buffer } | 'closed'> {
    for (;;) {
      const end = this.#received.indexOf('\r\n\r\n')
      const head = end === -1 ? '' : this.#received.toString('latin1', 0, end)
      const length = Number(/content-length: (\d+)/i.exec(head)?.[1] ?? Number.NaN)
      const total = end + 4 + length
      if (end !== -1 && this.#received.length >= total) {
        const body = this.#received.subarray(end + 4, total)
        this.#received = this.#received.subarray(total)
        return { status: Number(head.slice(9, 12)), body }
      }
      if (this.closed) return 'closed'
      await nextTick()
    }
  }
}
