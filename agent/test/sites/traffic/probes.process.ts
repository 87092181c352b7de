// tier: long

/** The probes of sites on a real nginx. */
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import { agentUrl } from '../../../../scripts/lib/layout.ts'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { listen } from '../../../src/lib/os/sockets.ts'
import type { SiteStatus } from '../../../src/sites/model/sites/api-types.ts'
import type { Site } from '../../../src/sites/model/sites/site.ts'
import { probeFrontPage, sendProbe } from '../../../src/sites/traffic/probes/send.ts'
import { succeed } from '../certificates/sites.ts'
import { Served } from '../site/served.ts'

const TIMEOUT_MS = 400_000

t.setTimeout(TIMEOUT_MS)

t.test('probes', { timeout: TIMEOUT_MS }, async t => {
  const served = await Served.start(t)
  const get = async (path: string) => (await fetch(agentUrl(served.node) + path)).text()
  const socketOf = (scheme: 'http' | 'https') => ({
    address: served.node.host,
    port: served.ports[scheme],
    isTls: scheme === 'https',
    hasProxyProtocol: false,
  })
  const probe = (scheme: 'http' | 'https', host: string, site = host) =>
    sendProbe(socketOf(scheme), host, site)
  const received: unknown[] = []
  const backend = createServer(({ url, headers }, response) => {
    if (headers.host?.startsWith('cut.')) response.write('<h1>', () => response.destroy())
    else response.end(`${received.push(url)}`)
  })
  await listen(backend, { host: '127.0.0.1', port: 0 })
  t.teardown(() => void backend.close().closeAllConnections())
  const address = `127.0.0.1:${(backend.address() as AddressInfo).port}`
  const { ca } = await siteCertificate(['client.example'])
  const sites: Readonly<Record<string, Site>> = {
    'password.example': { access: { users: { ann: '$apr1$abcdefgh$h9FWgUz3n9YxylKLlR5SQ/' } } },
    'allow.example': { access: { allow: ['192.0.2.0/24'] } },
    'cut.example': {},
    'closed.example': { maintenance: { on: true } },
    'client.example': { clientCertificates: { ca } },
    'limit.example': { limits: [{ rate: '1/h', burst: 0 }], errorPages: { 404: '/404.html' } },
  }
  const names = Object.keys(sites)
  const rules = Object.entries(sites).map(([name, site]) => {
    const keepHttp = site.clientCertificates === undefined
    return [`site/${name}`, { ...site, pool: 'web', keepHttp }]
  })
  await served.write({ 'pool/web': { servers: [{ address }] }, ...Object.fromEntries(rules) })
  await served.awaitCertificates(names)

  await t.test('they pass whatever keeps visitors out, and none counts as a visitor', async t => {
    for (const name of names) {
      t.equal(await probe('https', name), null, `https://${name}`)
      if (name !== 'client.example') t.equal(await probe('http', name), null, `http://${name}`)
    }
    t.strictSame(received, [])
    for (const scheme of ['http', 'https'] as const) {
      const causes = new Set()
      for (let turn = 0; turn < 20; turn++)
        causes.add(await probeFrontPage(socketOf(scheme), 'cut.example'))
      t.strictSame([...causes], ['the response breaks off for /'], scheme)
    }
    t.equal(await served.status('http://limit.example/'), 200, 'the limit is not used up')
    const counted = async () => (await get('/metrics')).match(/^\w+site_requests_total.* [1-9].*/gm)
    await until('the visitor is counted', async () => (await counted()) !== null)
    t.strictSame(await counted(), [
      'raft_nginx_site_requests_total{site="limit.example",code="2xx"} 1',
    ])
  })

  await t.test('they fail for a name that the site does not get', async t => {
    t.equal(await probe('https', 'no.example'), 'nginx refuses the TLS handshake for this name')
    const other = 'another server block of nginx responds instead of the site, with the status 404'
    t.equal(await probe('http', 'no.example'), other)
    t.equal(await probe('http', 'allow.example', 'closed.example'), other)
  })

  await t.test('a site whose handshakes fail is not live', async t => {
    const site = async (): Promise<SiteStatus> => JSON.parse(await get('/v1/sites/client.example'))
    await until('it is live', async () => (await site()).state === 'live')
    served.save('node0/nginx/sites/own.conf', 'ssl_ecdh_curve brainpoolP256r1;')
    await succeed([served.node], 'rules', 'compile')
    await until('it is down', async () => (await site()).state === 'down', TIMEOUT_MS)
    t.match((await site()).problems, [/^node0: https:\/\/client.example fails: /])
    t.match(await get('/status'), 'node0 does not serve site client.example: https://')
  })
})
