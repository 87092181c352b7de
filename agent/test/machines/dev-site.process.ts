/** Sends the same bytes to a site's nginx and to the stand-in of `dev`, in front of the same agent. */
import { once } from 'node:events'
import { connect } from 'node:net'
import t, { type Test } from 'tap'
import { freePort } from '../../../njs/test/gateway/mock-cluster.ts'
import { stop } from '../../../scripts/lib/operations.ts'
import { requireConfig } from '../../src/cli/local-agent.ts'
import { visitorSocketPath } from '../../src/lib/os/sockets.ts'
import { openSite } from '../../src/machines/cli/dev/site.ts'
import { startCluster } from '../whole-cluster/harness.ts'
import { Operator } from './deployed.ts'

t.setTimeout(300_000)

const HOST = 'app.localhost'
const SOURCE = `import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({
  name: 'app', migrations: ['CREATE TABLE t (n)'], public: ['add', 'all'],
  commands: { add: () => 1, clear: () => 1 }, queries: { all: () => 1 },
})`
const EVENTS = 'Accept: text/event-stream'
const JSON_200 = '200 application/json'
const problem = (status: number, code: string) => `${status} application/problem+json ${code}`

const cluster = await startCluster(t, { nodes: 1, compiler: 'auto' })
const [node] = cluster.nodes
const operator = new Operator(t, cluster)
await operator.deploy('app.js', SOURCE)
await operator.run(
  ...`site set ${HOST} --tls off --machine app --body-size 8m --wait 120`.split(' '),
)
let name: string | null = 'app'
const port = await freePort()
const standIn = await openSite({ port, machineName: () => name, print: () => {} })
t.teardown(standIn.close)
standIn.passTo(visitorSocketPath(requireConfig(node.configFile).server.socket ?? ''))

/** @returns the status, the media type and the code of a problem; or `closed` */
async function ask(port: number, line: string, headers: string[], body: string): Promise<string> {
  const length = body === '' ? [] : [`Content-Length: ${body.length}`]
  const head = [`${line} HTTP/1.1`, `Host: ${HOST}`, 'Connection: close', ...headers, ...length]
  const socket = connect(port, '127.0.0.1')
  let text = ''
  socket.on('data', chunk => (text += chunk)).write(`${head.join('\r\n')}\r\n\r\n${body}`)
  await once(socket, 'close').catch(() => {})
  const patterns = [/^HTTP\/1\.1 (\d+)/, /^content-type: ([\w/+-]+)/im, /"code":"(\w+)"/]
  return patterns.flatMap(pattern => pattern.exec(text)?.[1] ?? []).join(' ') || 'closed'
}

type Row = readonly [line: string, expected: string, headers?: string[], body?: string]

async function check(t: Test, rows: readonly Row[]): Promise<void> {
  for (const [line, expected, headers = [], body = ''] of rows) {
    const site = await ask(node.sitePorts?.http ?? 0, line, headers, body)
    const dev = await ask(port, line, headers, body)
    const what = `${line.slice(0, 30)} ${headers.join().slice(0, 30)}`
    t.strictSame({ site, dev }, { site: expected, dev: expected }, what)
  }
}

const long = (kib: number) => 'x'.repeat(kib * 1024)
t.test('odd requests', t =>
  check(t, [
    ['GET /all', JSON_200],
    ['POST /clear', problem(404, 'NOT_FOUND')],
    ['GET /add', problem(405, 'METHOD_NOT_ALLOWED')],
    ['TRACE /all', '405 text/html'],
    ['CONNECT /all', '405 text/html'],
    ['GET /%zz', '400 text/html'],
    ['GET /a%00', '400 text/html'],
    ['GET /all?a=%zz', JSON_200],
    ['GET /../all', '400 text/html'],
    ['GET /%2e%2e/all', '400 text/html'],
    ['GET /a/../all', problem(400, 'BAD_PATH')],
    ['GET /all', JSON_200, ['Expect: more']],
    ['GET /all', JSON_200, ['Connection: upgrade', 'Upgrade: websocket']],
    ['GET /all', JSON_200, [`Cookie: ${long(31)}`]],
    ['GET /all', '400 text/html', [`Cookie: ${long(33)}`]],
    [`GET /all?${long(33)}`, '414 text/html'],
    ['POST /add', JSON_200, [], `"${long(8192).slice(2)}"`],
    ['POST /add', '413 text/html', [], `"${long(8192).slice(1)}"`],
  ]),
)

t.test('without a version', async t => {
  await operator.run('machine', 'remove', 'app', '--yes')
  name = null
  await check(t, [
    ['GET /all', problem(503, 'NOT_SERVING')],
    ['GET /all', 'closed', [EVENTS]],
  ])
})

t.test('without an agent', async t => {
  await stop(node)
  await check(t, [
    ['GET /all', '502 text/html'],
    ['POST /add', '502 text/html', [], '{}'],
    ['GET /all', 'closed', [EVENTS]],
  ])
})
