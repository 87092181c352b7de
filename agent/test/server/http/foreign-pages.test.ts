/** Requests that browsers send for web pages, on the agent's own port. `client-cases` has those for keys. */
import t from 'tap'
import { type Harness, serve, WAYS } from './harness.ts'
import { raw } from './raw-client.ts'

const BROWSER = ['User-Agent: Mozilla/5.0 (X11; Linux x86_64)', 'Accept-Language: en-US,en;q=0.5']
const FOREIGN = ['Origin: https://evil.example', 'Sec-Fetch-Site: cross-site', ...BROWSER]

interface Asked {
  readonly line: string
  readonly host?: string
  readonly headers?: readonly string[]
  readonly body?: string
}

/** Status, and the code of an error. */
async function ask(
  where: Harness['tcp'],
  { line, host = '127.0.0.1:8185', headers = [], body = '' }: Asked,
): Promise<string> {
  const length = body === '' ? [] : [`Content-Length: ${Buffer.byteLength(body)}`]
  const head = [`${line} HTTP/1.1`, `Host: ${host}`, 'Connection: close', ...length, ...headers]
  const answer = await raw(where, `${head.join('\r\n')}\r\n\r\n${body}`)
  if (answer.status < 400) return `${answer.status}`
  return `${answer.status} ${(JSON.parse(answer.body) as { code: string }).code}`
}

for (const { way, ...how } of WAYS) {
  t.test(`${way}: a foreign page cannot change the cluster`, async t => {
    const { tcp, node } = await serve(t, { ...how })
    const member = JSON.stringify({ id: 'node9', raft_bind: '10.9.9.9:8186' })
    for (const [line, body] of [
      ['POST /v1/cluster/members', member],
      ['POST /join', member],
      ['POST /v1/cluster/leader', '{"id":"node1"}'],
      ['POST /key', '{"a":"b"}'],
    ] as const) {
      t.equal(await ask(tcp, { line, body, headers: FOREIGN }), '403 FOREIGN_PAGE', line)
    }
    t.strictSame(node.changes, [])
    t.equal(node.proposals, 0)
    t.equal(await ask(tcp, { line: 'GET /status', headers: FOREIGN }), '200')
  })

  t.test(`${way}: browsers need a host name of the cluster, programs do not`, async t => {
    const { tcp, unix } = await serve(t, { ...how })
    const write = { line: 'POST /key', body: '{"a":"b"}' }
    const read = { line: 'GET /key/a', headers: BROWSER }
    for (const host of ['127.0.0.1:8185', '[::1]:8185', 'localhost', 'node1', 'kv.corp.internal']) {
      t.equal(await ask(tcp, { ...read, host }), '200', host)
      t.equal(await ask(tcp, { ...write, host, headers: [`Origin: http://${host}`] }), '200', host)
    }
    const host = 'evil.example'
    t.equal(await ask(tcp, { ...read, host }), '403 UNKNOWN_HOST')
    t.equal(
      await ask(tcp, { ...read, host, headers: [...BROWSER, 'X-Raft-Hop: 1'] }),
      '403 UNKNOWN_HOST',
    )
    const vouched = [...BROWSER, 'Sec-Fetch-Site: same-origin']
    t.equal(await ask(unix, { ...read, host, headers: vouched }), '200', "nginx's server_name")
    t.equal(await ask(unix, { ...read, host, line: 'GET /livez' }), '200', 'a health check')
    for (const where of [tcp, unix]) {
      for (const headers of [
        BROWSER,
        ['User-Agent: curl', 'Accept-Language: *'],
        ['Accept-Language:'],
      ])
        t.equal(await ask(where, { ...read, host, headers }), '403 UNKNOWN_HOST', headers.join())
      const headers = [`Origin: http://${host}`]
      t.equal(await ask(where, { ...write, host, headers }), '403 UNKNOWN_HOST')
      t.equal(await ask(where, { ...write, host }), '200')
    }
    const powerShell = ['User-Agent: Mozilla/5.0 (Windows NT; en-US) WindowsPowerShell/5.1']
    const node = ['Accept-Language: *', 'Sec-Fetch-Mode: cors', 'User-Agent: node']
    for (const headers of [powerShell, node])
      t.equal(await ask(tcp, { ...read, host, headers }), '200')
  })

  t.test(`${way}: operators allow further origins and hosts`, async t => {
    const allowedPages = {
      origins: ['https://admin.example'],
      hosts: ['KV.example', '*.Shop.example'],
    }
    const { tcp, node } = await serve(t, { ...how, allowedPages })
    const [first, ...others] = node.members
    if (first === undefined) throw new Error('no members')
    node.members = [{ ...first, gateway: 'https://gw.example/kv' }, ...others]
    const write = { line: 'POST /key', body: '{"a":"b"}' }
    for (const origin of ['https://admin.example', 'https://gw.example']) {
      const headers = [`Origin: ${origin}`, 'Sec-Fetch-Site: cross-site']
      t.equal(await ask(tcp, { ...write, headers }), '200', origin)
    }
    for (const host of ['kv.example:8185', 'gw.example', 'a.b.shop.example:80']) {
      t.equal(await ask(tcp, { ...write, host, headers: [`Origin: http://${host}`] }), '200', host)
    }
    for (const host of ['shop.example', 'evilshop.example', 'a.kv.example']) {
      const headers = [`Origin: http://${host}`]
      t.equal(await ask(tcp, { ...write, host, headers }), '403 UNKNOWN_HOST', host)
    }
    const other = { ...write, headers: ['Origin: https://admin.example.evil.example'] }
    t.equal(await ask(tcp, other), '403 FOREIGN_PAGE')
  })
}

t.test('* allows every origin and host', async t => {
  const { tcp } = await serve(t, { allowedPages: { origins: ['*'], hosts: ['*'] } })
  const write = { line: 'POST /key', body: '{"a":"b"}', host: 'evil.example' }
  t.equal(await ask(tcp, { ...write, headers: FOREIGN }), '200')
  t.equal(await ask(tcp, { line: 'GET /key/a', host: 'evil.example', headers: BROWSER }), '200')
})
