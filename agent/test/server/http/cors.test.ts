/** What browsers need to show answers to pages of allowed origins, and to send their writes (Fetch standard). */
import t from 'tap'
import { serve, WAYS } from './harness.ts'
import { type Answer, raw } from './raw-client.ts'

const ADMIN = 'https://admin.example'
const GATEWAY = 'https://gw.example'
const ALLOWED = { origins: [ADMIN], hosts: [] }

type Where = Parameters<typeof raw>[0]

function ask(where: Where, line: string, origin: string, ...more: string[]): Promise<Answer> {
  const head = [`${line} HTTP/1.1`, 'Host: 127.0.0.1', `Origin: ${origin}`, 'Connection: close']
  return raw(where, [...head, ...more, '', ''].join('\r\n'))
}

function preflight(where: Where, path: string, origin: string): Promise<Answer> {
  return ask(where, `OPTIONS ${path}`, origin, 'Access-Control-Request-Method: PUT')
}

t.test('a redirected write counts for the page that the browser names', async t => {
  const { tcp, node } = await serve(t, { allowedPages: ALLOWED })
  node.members = node.members.map(member => ({ ...member, gateway: GATEWAY }))
  // From a page of a gateway, redirected by that gateway.
  t.equal((await ask(tcp, 'DELETE /key/a', GATEWAY, 'Sec-Fetch-Site: cross-site')).status, 200)
  // From a page of ADMIN, redirected by a gateway.
  t.equal((await preflight(tcp, '/key/a', 'null')).status, 405)
  const refused = await ask(tcp, 'DELETE /key/a', 'null', 'Sec-Fetch-Site: cross-site')
  t.equal(refused.status, 403)
  t.match(refused.body, 'FOREIGN_PAGE')
})

for (const { way, ...how } of WAYS) {
  t.test(`${way}: pages of allowed origins may send any request`, async t => {
    const { tcp, unix, node } = await serve(t, { ...how, allowedPages: ALLOWED })
    node.members = node.members.map(member => ({ ...member, gateway: `${GATEWAY}/kv` }))
    for (const where of [tcp, unix]) {
      for (const [path, methods] of [
        ['/key', 'POST'],
        ['/key/a', 'GET, HEAD, DELETE'],
        ['/v1/kv/a?cas=1', 'GET, HEAD, PUT, DELETE'],
        ['/v1/watch', 'GET, HEAD'],
        ['/fsm/own/a', 'GET, HEAD, POST, PUT, PATCH, DELETE'],
      ] as const) {
        for (const origin of [ADMIN, GATEWAY]) {
          const { status, headers, body } = await preflight(where, path, origin)
          t.equal(status, 204, path)
          t.equal(body, '')
          t.equal(headers.get('access-control-allow-origin'), origin)
          t.equal(headers.get('access-control-allow-methods'), methods)
          t.equal(headers.get('access-control-allow-headers'), '*, Authorization')
          t.equal(headers.get('access-control-max-age'), '600')
          t.equal(headers.get('content-length'), undefined)
        }
      }
    }
    t.equal((await preflight(unix, '/v1/cluster/members', ADMIN)).status, 403)
    const stranger = await preflight(tcp, '/key', 'https://evil.example')
    t.equal(stranger.status, 405)
    t.equal(stranger.headers.get('access-control-allow-origin'), undefined)
  })

  t.test(`${way}: pages of allowed origins see every answer, others none`, async t => {
    const { tcp } = await serve(t, { ...how, allowedPages: ALLOWED })
    for (const [line, status, ...more] of [
      ['GET /key/a', 200],
      ['DELETE /v1/kv/a', 200],
      ['GET /v1/kv/missing', 404],
      ['GET /key/a?consistant', 400],
      ['GET /key/a', 400, 'X-Raft-Min-Index: x'],
      ['GET //a', 400],
      ['HEAD /v1/watch', 200],
      ['GET /v1/watch?since=x', 400],
      ['GET /fsm/own/a', 404],
      ['GET /metrics', 200],
    ] as const) {
      const answer = await ask(tcp, line, ADMIN, ...more)
      t.equal(answer.status, status, line)
      t.equal(answer.headers.get('access-control-allow-origin'), ADMIN, line)
      t.equal(answer.headers.get('access-control-expose-headers'), '*')
      t.equal(answer.headers.get('vary'), 'Origin')
      t.equal(answer.headers.get('access-control-allow-credentials'), undefined)
      const { headers } = await ask(tcp, line, 'https://evil.example', ...more)
      t.notOk(
        [...headers.keys()].some(name => name.startsWith('access-control')),
        line,
      )
    }
  })
}
