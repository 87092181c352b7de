/** Pastes the files of site-files.ts into the configuration of a gateway, and checks what they do for visitors. */

import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { connect } from 'node:http2'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import type { Test } from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import type { Served } from '../sites/site/served.ts'
import { PRINTED, SITE_FILES } from './site-files.ts'

/** Does what the comments of each file ask for. @param service the address of the access service */
export function pasteSiteFiles(gateway: Served, version: string, service: string): void {
  const { node, ports } = gateway
  const folder = join(import.meta.dirname, version, SITE_FILES)
  gateway.save('www/printed/app.css', 'styles')
  const directory = dirname(gateway.save('www/printed/index.html', 'home'))
  for (const name of readdirSync(folder)) {
    const file = readFileSync(join(folder, name), 'utf8')
      .replaceAll(PRINTED.service, service)
      .replaceAll(PRINTED.address, node.host)
      .replaceAll(PRINTED.directory, directory)
      .replace(/(?<=:)\d{5}\b/g, port => {
        if (Number(port) === PRINTED.http) return `${ports.http}`
        return Number(port) === PRINTED.https ? `${ports.https}` : port
      })
    gateway.save(`${node.id}/nginx/sites/${name}`, file)
    const [, extra, line = ''] = /Save these lines as (\S+).*\n# +(.*)/.exec(file) ?? []
    if (extra !== undefined) gateway.save(`${node.id}/nginx/${extra}`, line)
  }
}

/** Each check has a visitor's address and a cached URL of its own. */
let checks = 0

export async function checkPastedSites(t: Test, gateway: Served): Promise<void> {
  checks++
  await checkProxying(t, gateway)
  await checkStreams(t, gateway)
  await checkAccess(t, gateway)

  const cached = `http://cached.example/${checks}`
  const first = await gateway.seen(cached)
  await until('the page comes from the cache', async () => {
    return (await gateway.visit(cached)).headers['x-cache'] === 'HIT'
  })
  const signedIn = await gateway.seen(cached, { headers: { Authorization: 'Bearer a' } })
  t.ok(signedIn.count > first.count, 'credentials bypass it')

  const login = () => gateway.status('http://limited.example/login', { from: `127.0.1.${checks}` })
  t.strictSame([await login(), await login()], [200, 429], "the site's limit")
  t.match(await gateway.visit('http://limited.example/'), { status: 503, body: 'Back soon' })
}

async function checkProxying(t: Test, gateway: Served): Promise<void> {
  const site = 'https://taken.example'
  const page = await gateway.visit(`${site}/`)
  t.match(page, { status: 200, headers: { 'x-price': '$5', 'x-fleet': 'all' } })
  t.match(JSON.parse(page.body).headers, {
    host: /^taken\.example$/,
    'x-forwarded-for': /^127\.0\.0\.1$/,
    'x-forwarded-proto': 'https',
  })
  t.equal(await gateway.redirect('http://taken.example/a?b'), `308 ${site}/a?b`)
  t.equal(
    await gateway.redirect('http://taken.example:8080/'),
    `308 ${site}:${gateway.ports.https}/`,
  )
  t.equal((await gateway.seen(`${site}/api/items?a`)).url, '/items?a')
  t.has((await gateway.seen(`${site}/host`)).headers, { host: 'inner.example' })
  t.equal((await gateway.seen(`${site}/tls`)).name, 'taken.example')
  t.equal(await gateway.redirect(`${site}/old/a`), '301 https://new.example/a')
  t.equal((await gateway.visit(`${site}/files/app.css`)).body, 'styles')
  t.equal((await gateway.visit(`${site}/files/route`)).body, 'home')
}

async function checkStreams(t: Test, gateway: Served): Promise<void> {
  const headers = { Connection: 'Upgrade', Upgrade: 'websocket' }
  for (const url of [
    'https://taken.example/',
    'https://taken.example/host',
    'http://cached.example/',
  ]) {
    const request = gateway.open(url, { headers }).end()
    const [response] = await Promise.race([once(request, 'upgrade'), once(request, 'response')])
    t.equal(response.statusCode, 101, `a WebSocket at ${url}`)
    response.socket.destroy()
  }
  const tls = { servername: 'taken.example', rejectUnauthorized: false }
  const session = connect(`https://${gateway.node.host}:${gateway.ports.https}`, tls)
  t.teardown(() => session.destroy())
  const call = session.request({
    ':method': 'POST',
    ':authority': 'taken.example',
    ':path': '/rpc/Echo',
    'content-type': 'application/grpc',
  })
  t.equal(await text(call.end('ping')), 'ping', 'a gRPC call')
}

async function checkAccess(t: Test, gateway: Served): Promise<void> {
  const headers = { Authorization: `Basic ${btoa('ann:pw')}` }
  const staff = 'http://staff.example'
  t.equal(await gateway.status(`${staff}/`), 401)
  t.equal(await gateway.status(`${staff}/away`), 401)
  t.equal(await gateway.status(`${staff}/`, { headers, from: '127.0.0.8' }), 403)
  t.equal((await gateway.seen(`${staff}/`, { headers })).headers['x-forwarded-user'], 'ann')
  t.equal(await gateway.redirect(`${staff}/away`, { headers }), '301 /there')

  const sso = 'http://sso.example/page'
  const known = await gateway.seen(sso, { headers: { Cookie: 'user=ann' } })
  t.equal(known.headers['remote-user'], 'ann')
  t.equal(await gateway.status(sso, { headers: { Cookie: 'user=bob' } }), 403)
  const page = { headers: { Accept: 'text/html' } }
  t.match(
    await gateway.redirect(sso, page),
    /^302 https:\/\/login\.example\/start\?\w+=.*sso\.example/,
  )
}
