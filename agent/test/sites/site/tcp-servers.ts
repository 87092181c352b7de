/** Small servers that react to an unexpected line as the real programs do. */
import type { Socket } from 'node:net'

export const BACKENDS = {
  postgres: socket =>
    socket.on('data', data => (`${data}` === 'query' ? socket.write('rows') : socket.destroy())),
  http: socket => socket.once('data', () => socket.end('HTTP/1.1 400 Bad Request\r\n\r\n')),
  ssh: socket => socket.once('data', () => socket.end('Invalid')).write('SSH-2.0-test\r\n'),
  redis: socket => socket.on('data', () => socket.write('-ERR unknown command\r\n')),
  /** It greets at once, and accepts the PROXY protocol too. */
  mariadb: socket => socket.resume().write('J\0\0\0\n11.4'),
  proxied: socket =>
    socket.once('data', data => `${data}`.startsWith('PROXY ') || socket.destroy()),
  /** It tells a client its address, and closes. */
  whoami: socket => socket.once('data', data => socket.end(`${data}`.split(' ')[2] ?? '')),
} satisfies Record<string, (socket: Socket) => unknown>
