/** A small server behind the demo site. Arguments: its name and its port. It ends with the process that has forked it. */

import { createServer } from 'node:http'

const [name = '', port = ''] = process.argv.slice(2)

const server = createServer((request, response) => {
  const path = request.url?.split('?')[0]
  const answer = (status: number, text: string): void => {
    response.writeHead(status, { 'content-type': 'text/plain; charset=utf-8' }).end(`${text}\n`)
  }
  request.resume()
  if (path === '/error') answer(500, `${name} has failed, as asked`)
  else if (path === '/slow') setTimeout(answer, 500, 200, `hello from ${name}, after 0.5 s`)
  else answer(200, `hello from ${name}`)
})
// Longer than nginx keeps an idle connection, so that nginx is the one that closes it.
server.keepAliveTimeout = 120_000
server.on('error', error => process.send?.(error.message, () => process.exit(1)))
server.listen(Number(port), '127.0.0.1', () => process.send?.(''))
process.on('disconnect', () => process.exit(0))
// Ctrl-C reaches the whole process group, and nginx still has requests to finish.
process.on('SIGINT', () => undefined)
