/** A backend for what the one in served.ts cannot show. */
import { EventEmitter } from 'node:events'
import http from 'node:http'
import type { AddressInfo } from 'node:net'
import { listen } from '../../../../src/lib/os/sockets.ts'
import type { Owner } from '../../../whole-cluster/harness.ts'

/** More than all socket buffers between the backend and a client hold. */
const LARGE_BYTES = 2 ** 25

/** Emits `data` for each part of an upload, `held` with the response to `/hold`, and `sent` when `/large` has left. */
export class StreamBackend extends EventEmitter {
  address = ''

  static async start(owner: Owner): Promise<StreamBackend> {
    const backend = new StreamBackend()
    const server = http.createServer((request, response) => backend.#respond(request, response))
    server.on('upgrade', ({ headers: { upgrade } }, socket) => {
      socket.on('error', () => {})
      socket.write(`HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: ${upgrade}\r\n\r\n`)
      socket.pipe(socket)
    })
    await listen(server, { host: '127.0.0.1', port: 0 })
    owner.teardown(() => server.close().closeAllConnections())
    backend.address = `127.0.0.1:${(server.address() as AddressInfo).port}`
    return backend
  }

  #respond(request: http.IncomingMessage, response: http.ServerResponse): void {
    const { url = '', headers } = request
    if (url.endsWith('/hold')) this.emit('held', response)
    else if (url.endsWith('/large'))
      response.end(Buffer.alloc(LARGE_BYTES), () => this.emit('sent'))
    else if (url.endsWith('/missing'))
      response.writeHead(404, { 'Cache-Control': 'no-store' }).end()
    else {
      let bytes = 0
      request.on('data', (part: Buffer) => {
        bytes += part.length
        this.emit('data')
      })
      request.on('end', () => response.end(`${bytes}${headers.upgrade ?? ''}`))
    }
  }
}
