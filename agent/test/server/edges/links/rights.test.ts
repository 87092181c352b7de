// tier: long

/** What an edge may ask of a member's HTTP server through a tunnel. */
import type { Duplex } from 'node:stream'
import t, { type Test } from 'tap'
import { sendOnConnection } from '../../../../src/platform/agent-client.ts'
import { HTTP_LIMITS } from '../../../../src/platform/http/limits.ts'
import { isRefusal } from '../../../../src/platform/http/reply.ts'
import { bootstrap, create } from '../../../access/tokens/acl-requests.ts'
import { serve } from '../../http/harness.ts'
import { OPEN_API, parseTarget } from '../../http/routes.ts'
import { Hosts, hang } from './hosts.ts'

async function connected(t: Test) {
  const member = await serve(t, { reservedPrefix: Buffer.from('nginx/'), gatewayAccess: true })
  const hosts = new Hosts(t)
  const voter = await hosts.add('voter', 'v1')
  const edge = await hosts.add('leaf', 'shop')
  voter.links.attachHttp(member.http)
  await hang(edge, voter)
  /** @returns the status, and the code of an error */
  const ask = async (way: 'agent' | 'nginx', line: string, headers = {}, body = '') => {
    const [method = '', path = ''] = line.split(' ')
    const request = { method, path, headers, signal: AbortSignal.timeout(20_000) }
    const stream = () =>
      new Promise<Duplex>((resolve, reject) =>
        edge.links.openStream('v1', open =>
          open ? resolve(open) : reject(new Error('no stream')),
        ),
      )
    const response = await (way === 'agent'
      ? edge.links.send({ id: 'v1', address: '' }, request, body)
      : sendOnConnection(stream(), request, body))
    const code = /"code":"(\w+)"/.exec(response.body)?.[1] ?? ''
    return { text: `${response.status} ${code}`.trim(), body: response.body }
  }
  return { member, ask }
}

t.test("without a token an edge has no operator's right", async t => {
  const { ask } = await connected(t)
  const { paths } = OPEN_API as { paths: Record<string, object> }
  const granted: string[] = []
  let asked = 0
  for (const [method, { 'x-examples': examples }] of Object.values(paths).flatMap(Object.entries)) {
    const target: string = examples[0]?.target ?? '/'
    const parsed = parseTarget(target, HTTP_LIMITS)
    if (isRefusal(parsed) || !parsed.route.operatorsOnly) continue
    const endpoint = parsed.route.endpoints.get(method.toUpperCase())
    if (method === 'get' && endpoint?.permission !== 'admin') continue
    asked++
    const { text } = await ask('agent', `${method.toUpperCase()} ${target}`)
    if (text !== '403 EDGE') granted.push(`${method} ${target}: ${text}`)
  }
  t.ok(asked > 50)
  t.same(granted, [])
  t.equal((await ask('agent', 'GET /metrics')).text, '403 EDGE', 'a read that is not listed')
  t.equal((await ask('nginx', 'POST /v1/cluster/acl/bootstrap')).text, '403 OPERATORS_ONLY')
  for (const way of ['agent', 'nginx'] as const) {
    t.equal((await ask(way, 'PUT /v1/kv/app/a', {}, '1')).text, '200', 'a write of a client')
    t.match((await ask(way, 'PUT /v1/kv/nginx/a.conf', {}, '1')).text, /^40[13]/, 'configuration')
  }
  t.equal((await ask('agent', 'GET /v1/cluster/members')).text, '200')
})

t.test('a token passes as from any client, and an edge cannot name the author', async t => {
  const { member, ask } = await connected(t)
  const { secret } = await bootstrap(member.tcp)
  const client = await create(member.tcp, secret, { rules: [{ prefix: 'app/', access: 'write' }] })
  const [asAdmin, asClient] = [secret, client.secret].map(each => ({ 'X-Consul-Token': each }))
  t.equal((await ask('nginx', 'PUT /v1/kv/app/a', asClient, '1')).text, '200')
  t.match((await ask('nginx', 'PUT /v1/kv/app/a', {}, '1')).text, /^40[13]/)
  t.equal((await ask('agent', 'GET /v1/cluster/members')).text, '401 TOKEN_NEEDED')
  t.equal((await ask('agent', 'GET /v1/cluster/acl/tokens', asClient)).text, '403 FORBIDDEN')
  t.equal((await ask('agent', 'GET /v1/cluster/acl/tokens', asAdmin)).text, '200')
  t.match((await ask('agent', 'POST /v1/certificates/store-key', asAdmin)).text, '403 NOT_A_MEMBER')

  const author = encodeURIComponent(JSON.stringify({ kind: 'user', name: 'root', host: 'v1' }))
  const forged = { ...asAdmin, 'X-Raft-Author': author, 'X-Raft-Passed-On': '1' }
  const enabled = await ask('agent', 'POST /v1/versions/enable', forged, '{"prefix":"app/"}')
  t.equal(enabled.text, '200')
  await ask('agent', 'PUT /v1/kv/app/b', forged, '2')
  const { body } = await ask('agent', 'GET /v1/versions/log/app/b', asAdmin)
  t.has(JSON.parse(body).versions[0].author, { kind: 'token', address: 'shop' })
})
