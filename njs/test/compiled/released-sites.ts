/** The site files that were written for release 1.1.0 take the compiled way. They lie beside the checkout. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { RULE_KINDS } from '../../../agent/src/main/rule-kinds.ts'
import { startCluster } from '../../../agent/test/whole-cluster/harness.ts'
import { type NodePlace, ROOT } from '../../../scripts/lib/layout.ts'
import { hasMemory } from '../../../scripts/lib/matrix.ts'
import { until } from '../../../scripts/lib/until.ts'
import { freePort } from '../gateway/mock-cluster.ts'
import { Gateway, headerOf, send } from './gateway.ts'
import { startBackends, toolFiles } from './site.ts'

const FOLDER = join(ROOT, '../shared/released/1.1.0/sites')
const BACKENDS: Readonly<Record<string, string>> = {
  21151: 'a',
  21152: 'b',
  21154: 'c',
  21155: 'own',
}

const BANNED = { 'x-forwarded-for': '203.0.113.9' }
/** URL, headers; then status and backend, and the header that shows a rule. */
const VISITS: readonly (readonly [string, object, string, string?])[] = [
  ['shop.example/', {}, '200 a'],
  ['shop.example/', BANNED, '403', 'x-rule: deny'],
  ['shop.example/sale', {}, '301', 'x-rule: redirect'],
  ['www.shop.example/drafts/1', {}, '200 a', 'x-robots-tag: noindex'],
  ['deny.example/', BANNED, '403'],
  ['deny.example/admin/', {}, '403'],
  ['deny.example/admin/', { 'x-forwarded-for': '203.0.113.7' }, '200 a'],
  ['redirect.example/sale', BANNED, '301'],
  ['redirect.example/drafts/1', {}, '200 a', 'x-robots-tag: undefined'],
  ['header.example/drafts/1', BANNED, '200 a', 'x-robots-tag: noindex'],
  ['closed.example/', {}, '503', 'retry-after: 60'],
  ['api.example/', { 'x-api-key': 'k-acme-1' }, '200 a'],
  ['api.example/', { 'x-api-key': 'k-acme-2' }, '429'],
  ['cache.example/page', {}, '200 a', 'x-cache: MISS'],
  ['cache.example/page', {}, '200 a', 'x-cache: HIT'],
  ['pool.example/?pool=shop', {}, '200 b', 'x-pool: shop'],
  ['pool.example/?pool=shop', { 'x-canary': 'yes' }, '200 c', 'x-pool: next'],
  ['pool.example/?pool=none', {}, '503'],
  ['pool.example/fallback/?pool=none', {}, '200 own'],
  ['by-host.example/', {}, '200 d'],
  ['by-host.example/api/x', {}, '200 c'],
]

export async function releasedSites(t: Test): Promise<void> {
  if (!existsSync(FOLDER)) return void t.pass('sites of 1.1.0', { skip: `${FOLDER} is missing` })
  const addressOf = await startBackends(t)
  const cluster = await startCluster(
    t,
    { nodes: 1, compiler: 'manual' },
    { rules: { exact_hits_below: 0 } },
  )
  const gateway = new Gateway(cluster.nodes[0] as NodePlace)
  const { prefix } = gateway.node
  const port = await freePort()
  const toolPort = await freePort()
  writeFileSync(join(prefix, 'listen-http.conf'), `listen 127.0.0.1:${port};`)
  for (const name of ['rules.conf', 'pools.conf', 'raft-pools.conf']) {
    const text = readFileSync(join(FOLDER, name), 'utf8').replaceAll('@DIR@', prefix)
    gateway.writeSite(
      text.replace(/127\.0\.0\.1:(\d+)/g, (old, at) =>
        BACKENDS[at] ? addressOf(BACKENDS[at]) : old,
      ),
      name,
    )
  }
  for (const [name, text] of toolFiles(toolPort, gateway.sites)) gateway.writeSite(text, name)
  const pool = (id: string, backend: string) => ({
    kind: 'pool',
    id,
    rule: { servers: [{ address: addressOf(backend) }] },
  })
  await gateway.change([
    { kind: 'deny', id: '203.0.113.0/24', rule: {} },
    { kind: 'allow', id: '203.0.113.7', rule: {} },
    { kind: 'redirect', id: '/sale', rule: { to: '/offers' } },
    { kind: 'header', id: '/drafts/*', rule: { headers: { 'X-Robots-Tag': 'noindex' } } },
    { kind: 'maintenance', id: 'closed.example', rule: {} },
    { kind: 'purge', id: 'cache.example', rule: {} },
    { kind: 'limit', id: 'api', rule: { rate: '1/d', by: 'account', match: ['host:api.example'] } },
    ...[pool('shop', 'b'), pool('next', 'c'), pool('by-host.example', 'd')],
    { kind: 'canary', id: 'shop', rule: { to: 'next', header: 'X-Canary=yes' } },
  ])
  await gateway.compile()
  if (hasMemory()) {
    await until('the workers have markers', () => gateway.isMarked())
    const hidden = await send({
      port: toolPort,
      path: `/hide?kinds=${RULE_KINDS.map(({ name }) => name)}`,
    })
    t.equal(hidden.status, 200, 'the live way has no rows')
  }
  for (const [url, headers, answer, field] of VISITS) {
    const [host, path] = url.split(/(\/.*)/)
    const reply = await send({ port, path, headers: { host, ...headers } })
    const backend = reply.status === 200 ? ` ${reply.body.split('|')[0]}` : ''
    const name = field?.split(':')[0]
    t.strictSame(
      [reply.status + backend, name && `${name}: ${headerOf(reply, name)}`],
      [answer, field],
      url,
    )
  }
  const { headers } = await send({ port, path: '/?pool=shop', headers: { host: 'pool.example' } })
  t.match(Object.fromEntries(headers), { 'x-server': addressOf('b') }, '$raft_pool_addr')
}
