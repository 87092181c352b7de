// tier: long

/** Certificates follow the stored sites, on two gateways: from the cluster's CA, and from pebble. */
import { X509Certificate } from 'node:crypto'
import t from 'tap'
import { agentUrl, type NodePlace } from '../../../../scripts/lib/layout.ts'
import { until } from '../../../../scripts/lib/until.ts'
import type { CertificateList } from '../../../src/sites/certificates/api-types.ts'
import { startCluster, temporaryDirectory } from '../../whole-cluster/harness.ts'
import { HAS_PEBBLE, startPebble } from './pebble.ts'
import { cli, listed, sitePortsOf, succeed, visit } from './sites.ts'

t.setTimeout(600_000)

const { nodes } = await startCluster(t, { nodes: 2, compiler: 'auto' })
const first = nodes[0] as NodePlace
const TARGET = ['--redirect', 'https://elsewhere.test']

const setSite = (...args: string[]) => cli(nodes, 'site', 'set', ...args, ...TARGET)

/** At each gateway. With `ca`, as a client that trusts only that. */
function serials(name: string, ca?: string): Promise<(string | undefined)[]> {
  const options = (node: NodePlace) => ({
    port: sitePortsOf(node).https,
    ...(ca && { ca, rejectUnauthorized: true }),
  })
  return Promise.all(nodes.map(async node => (await visit(node, name, options(node)))?.serial))
}

async function untilServed(name: string, id: string, ca?: string): Promise<string> {
  await until(`all gateways serve ${name}`, async () => {
    const serial = (await listed(nodes, id))?.serial
    return (await serials(name, ca)).every(each => each !== undefined && each === serial)
  })
  return (await listed(nodes, id))?.serial ?? ''
}

t.test("the cluster's CA", async t => {
  t.match(await cli(nodes, 'cert', 'root'), { code: 1, stderr: /no internal CA yet/ })
  t.match(await setSite('wiki.internal', '*.wiki.internal'), { code: 0, stdout: /internal CA/ })
  const root = await succeed(nodes, 'cert', 'root')
  t.ok(new X509Certificate(root).ca)
  const before = await untilServed('a.wiki.internal', 'wiki.internal', root)
  await succeed(nodes, 'cert', 'renew', 'wiki.internal')
  t.not(await untilServed('wiki.internal', 'wiki.internal', root), before)
  t.match(await cli(nodes, 'cert', 'revoke', 'wiki.internal'), {
    code: 1,
    stderr: /cannot revoke certificates/,
  })

  const rotation = await cli(nodes, 'rotate', 'sites', '--revoke')
  t.match([rotation.code, rotation.stdout + rotation.stderr], [3, /former root/])
  const next = await succeed(nodes, 'cert', 'root')
  t.not(next, root)
  for (const ca of [root, next]) await untilServed('wiki.internal', 'wiki.internal', ca)
  await succeed(nodes, 'rotate', 'confirm', 'roots')
  await succeed(nodes, 'site', 'remove', 'wiki.internal', '--yes')
  await until('its certificate is gone', async () => !(await listed(nodes, 'wiki.internal')))
})

t.test('ACME', { skip: !HAS_PEBBLE }, async t => {
  const ports = { port: first.gatewayPort + 30, httpPort: sitePortsOf(first).http }
  const pebble = await startPebble(t, temporaryDirectory(t), {
    ...ports,
    isSlow: false,
    badNonces: 0,
  })
  const ca = ['--acme-directory', pebble.directory, '--acme-ca', pebble.caFile]
  const count = (path: string) => pebble.accepted.filter(each => each.path.includes(path)).length
  const point = (action: string, body: object) =>
    fetch(`${pebble.dns}/${action}`, { method: 'POST', body: JSON.stringify(body) })

  t.match(await setSite('shop.test', ...ca), { stderr: /--eab-kid/ })
  t.match(await setSite('*.shop.test', ...ca), { stderr: /DNS-01/ })
  const made = await setSite(
    'shop.test',
    'www.shop.test',
    ...ca,
    ...pebble.binding,
    '--email',
    'me@shop.test',
  )
  t.match(made, { code: 0, stdout: /terms apply/ })
  t.equal(count('order-plz'), 1, 'the first order succeeds')
  const serial = await untilServed('www.shop.test', 'shop.test')

  await succeed(nodes, 'site', 'remove', 'shop.test', '--yes')
  await until(
    'it is not renewed',
    async () => (await listed(nodes, 'shop.test'))?.nextOrder === null,
  )
  t.equal((await setSite('shop.test', 'www.shop.test', ...ca)).code, 0)
  t.same([await untilServed('shop.test', 'shop.test'), count('order-plz')], [serial, 1])

  // Nothing listens there.
  await point('add-a', { host: 'lost.shop.test.', addresses: ['127.0.0.2'] })
  const names = ['shop.test', 'www.shop.test', 'lost.shop.test', 'new.shop.test']
  const partial = await setSite(...names, ...ca)
  t.match([partial.code, partial.stdout + partial.stderr], [3, /lost\.shop\.test failed/])
  t.same((await listed(nodes, 'shop.test'))?.names, names.toSpliced(2, 1))
  await untilServed('new.shop.test', 'shop.test')
  await point('clear-a', { host: 'lost.shop.test.' })
  t.equal((await setSite(...names, ...ca)).code, 0, 'the same command tries again')
  t.match(await listed(nodes, 'shop.test'), { names, error: null })

  await succeed(nodes, 'gateway', 'label', first.id, 'region=eu')
  await succeed(nodes, 'group', 'set', 'europe', 'region=eu')
  t.match(await setSite('eu.test', ...ca, '--group', 'europe'), { code: 0, stdout: 'in europe' })
  t.same(await serials('eu.test'), [(await listed(nodes, 'eu.test'))?.serial, undefined])
})

t.test('many sites in one write', async t => {
  const ids = Array.from({ length: 105 }, (_, at) => `s${at}.internal`)
  const changes = ids.map(id => ({
    kind: 'site',
    id,
    rule: { redirect: 'https://elsewhere.test' },
  }))
  const headers = { 'content-type': 'application/json' }
  const body = JSON.stringify({ changes })
  t.equal(
    (await fetch(`${agentUrl(first)}/v1/rules`, { method: 'POST', headers, body })).status,
    200,
  )
  const root = await succeed(nodes, 'cert', 'root')
  await untilServed('s99.internal', 's99.internal', root)
  await until('all are served', async () => {
    const { certificates }: CertificateList = JSON.parse(
      await succeed(nodes, '--json', 'cert', 'list'),
    )
    const own = certificates.filter(({ directory }) => directory === 'internal')
    return own.filter(({ servedBy }) => servedBy.length === nodes.length).length === ids.length
  })
})
