import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import type { Test } from 'tap'

/** Forwards TCP connections to a node, and simulates network failures. */
export class TcpProxy {
  readonly port: number
  /** bytes forwarded to the target */
  bytes = 0
  /** Called before each piece of data is forwarded to the target. */
  onBytes: () => void = () => {}
  readonly #sockets = new Set<Socket>()
  #isStopped = false

  private constructor(port: number) {
    this.port = port
  }

  static async to(t: Test, target: number): Promise<TcpProxy> {
    const server = createServer().listen(0, '127.0.0.1')
    await once(server, 'listening')
    const address = server.address()
    if (typeof address !== 'object' || address === null) throw new Error('no port')
    const proxy = new TcpProxy(address.port)
    server.on('connection', socket => proxy.#forward(socket, target))
    t.teardown(() => {
      server.close()
      proxy.breakConnections()
    })
    return proxy
  }

  /** Closes all current connections; new ones are accepted. */
  breakConnections(): void {
    for (const socket of this.#sockets) socket.destroy()
  }

  /** Keeps all connections open but reads nothing more from them, like a network that drops all packets. */
  stopReading(): void {
    this.#isStopped = true
    for (const socket of this.#sockets) socket.pause()
  }

  #forward(client: Socket, port: number): void {
    const target = connect(port, '127.0.0.1')
    for (const [from, to] of [
      [client, target],
      [target, client],
    ] as const) {
      this.#sockets.add(from)
      from.on('error', () => {})
      from.on('close', () => {
        this.#sockets.delete(from)
        to.destroy()
      })
    }
    client.on('data', chunk => {
      this.bytes += chunk.length
      this.onBytes()
      if (!this.#isStopped) target.write(chunk)
    })
    target.pipe(client)
  }
}
