import { once } from 'node:events'
import { createServer, type Server } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import t, { type Test } from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import { SystemClock } from '../../src/lib/os/clock.ts'
import { MemoryFiller } from '../../src/platform/nginx-memory.ts'
import { CertificateFiller } from '../../src/sites/certificates/filler.ts'
import { temporaryDirectory } from '../whole-cluster/harness.ts'

/** Takes the place of nginx's server on the fill socket. */
function fillSocket(t: Test) {
  const socket = join(temporaryDirectory(t), 'fill.sock')
  const requests: unknown[] = []
  /** of the next responses; then 200 */
  const statuses: number[] = []
  const server: Server = createServer(async (request, response) => {
    requests.push(JSON.parse(await text(request)))
    response.writeHead(statuses.shift() ?? 200).end()
  })
  t.teardown(() => {
    server.close().closeAllConnections()
  })
  const listen = () => once(server.listen(socket), 'listening')
  return { socket, requests, statuses, server, listen }
}

/** Each round sends its number. */
function countingFiller(t: Test, socket: string, during = (_: number) => {}): MemoryFiller<number> {
  let rounds = 0
  const filler = new MemoryFiller<number>({
    socket,
    path: '/rows',
    timeoutMs: 30_000,
    clock: new SystemClock(),
    async round(send) {
      during(++rounds)
      await send(rounds)
      return null
    },
  })
  t.teardown(() => filler.stop())
  return filler
}

t.test('calls during a round share the next round', async t => {
  const { socket, requests, listen } = fillSocket(t)
  await listen()
  const later: Promise<unknown>[] = []
  const filler = countingFiller(t, socket, round => {
    if (round === 1) later.push(filler.fill(), filler.fill(), filler.fill())
  })
  t.equal(await filler.fill(), null)
  await Promise.all(later)
  t.strictSame(requests, [1, 2])
})

t.test('an nginx that starts late or reloads is filled without a call', async t => {
  const { socket, requests, server, listen } = fillSocket(t)
  const filler = countingFiller(t, socket)
  t.match(await filler.fill(), /nginx is not running.*ENOENT/)
  await listen()
  await until('a round is repeated', () => requests.length > 0)
  await filler.fill()
  const before = requests.length
  server.closeAllConnections()
  await until('a round follows the closed connection', () => requests.length > before)
})

t.test('a refusal names its remedy, and a stopped filler sends nothing', async t => {
  const { socket, requests, statuses, listen } = fillSocket(t)
  await listen()
  statuses.push(404)
  const filler = countingFiller(t, socket)
  t.match(await filler.fill(), /older version.*host refresh/)
  filler.stop()
  t.match(await filler.fill(), /stopping/)
  t.strictSame(requests, [1])
})

t.test('certificates are sent as the script of 1.1.0 expects them', async t => {
  const { socket, requests, statuses, listen } = fillSocket(t)
  await listen()
  const filler = new CertificateFiller(socket, new SystemClock())
  t.teardown(() => filler.stop())
  const sentFor = async (rows: ReadonlyMap<string, string | null>) => {
    await filler.fill(rows, true)
    return JSON.stringify(requests.splice(0)).replace(/,"stamp":"[\w-]{36}"/g, '')
  }
  const rows = new Map(Object.entries({ a: '1', b: null }))
  const copy = '{"begins":true},{"set":[["a","1"]]},{"keep":["a","b"],"isCurrent":true}'
  t.equal(await sentFor(rows), `[${copy}]`)
  t.equal(await sentFor(rows), '[{"isCurrent":true}]', 'nothing has changed')
  statuses.push(409)
  t.equal(await sentFor(rows), `[{"isCurrent":true},${copy}]`, 'nginx was restarted')
  t.equal(
    await sentFor(new Map(Object.entries({ a: '1', c: '3' }))),
    '[{"set":[["c","3"]]},{"keep":["a","c"],"isCurrent":true}]',
  )
})
