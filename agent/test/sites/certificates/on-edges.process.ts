// tier: long

/** Certificates and config sync on two edges of different groups, with their real nginx, compiler and companion. */
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { type NodePlace, seenBy } from '../../../../scripts/lib/layout.ts'
import { start, stop } from '../../../../scripts/lib/operations.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { CALM, startCluster, temporaryDirectory } from '../../whole-cluster/harness.ts'
import { startCompanion } from '../config-sync/companion-process.ts'
import { HAS_PEBBLE, startPebble } from './pebble.ts'
import { cli, listed, sitePortsOf, succeed, visit, writeSite } from './sites.ts'

t.setTimeout(400_000)

const settings = { ...CALM, structure: { enabled: true }, certificates: { files: true } }
const cluster = await startCluster(t, { nodes: 1, compiler: 'auto' }, settings)
const { nodes } = cluster
const voter = await cluster.leader()
const eu = await cluster.addEdge('node1', { labels: { region: 'eu' }, settings })
const us = await cluster.addEdge('node2', { labels: { region: 'us' }, settings })
const TARGET = ['--redirect', 'https://elsewhere.test']

const restart = (node: NodePlace) => start(seenBy(cluster.place, node), node)
const serialAt = async (node: NodePlace, name: string) =>
  (await visit(node, name, { port: sitePortsOf(node).https }))?.serial
const compiledAt = ({ prefix }: NodePlace): string[] =>
  JSON.parse(readFileSync(join(prefix, 'raft-compiled/certificate-store/pairs.json'), 'utf8')).map(
    ({ name }: { name: string }) => name,
  )

async function untilServed(node: NodePlace, name: string): Promise<void> {
  const serial = (await listed(nodes, name))?.serial
  await until(`${node.id} serves ${name}`, async () => (await serialAt(node, name)) === serial)
}

t.test('an edge has the certificates of its own sites', async t => {
  await succeed(nodes, 'group', 'set', 'europe', 'region=eu')
  await succeed(nodes, 'site', 'set', 'all.internal', ...TARGET)
  await succeed(nodes, 'site', 'set', 'eu.internal', ...TARGET, '--group', 'europe')
  t.equal(await serialAt(eu, 'eu.internal'), (await listed(nodes, 'eu.internal'))?.serial)
  t.equal(await serialAt(us, 'all.internal'), (await listed(nodes, 'all.internal'))?.serial)
  const list = await succeed([us], 'cert', 'list')
  t.match(list, /node0, 2 of 2 edges\neu.internal .* node0, 1 of 1 edges\n$/)
  t.same(compiledAt(us), ['all.internal'])
})

t.test('ACME for a group of edges, while another edge is off', { skip: !HAS_PEBBLE }, async t => {
  await stop(us)
  const ports = { port: voter.gatewayPort + 30, httpPort: sitePortsOf(eu).http }
  const options = { ...ports, isSlow: false, badNonces: 0 }
  const pebble = await startPebble(t, temporaryDirectory(t), options)
  const ca = ['--acme-directory', pebble.directory, '--acme-ca', pebble.caFile, ...pebble.binding]
  await succeed(nodes, 'site', 'set', 'eu.test', ...TARGET, ...ca, '--group', 'europe')
  t.equal(await serialAt(eu, 'eu.test'), (await listed(nodes, 'eu.test'))?.serial)
  await succeed(nodes, 'site', 'remove', 'eu.test', '--yes')
  await succeed(nodes, 'cert', 'remove', 'eu.test', '--force')
  await restart(us)
})

t.test('an edge that was off during a rotation and a change of its labels catches up', async t => {
  await stop(us)
  const before = await serialAt(eu, 'eu.internal')
  await succeed(nodes, 'rotate', 'key-file', 'sites', '--confirm', 'roots')
  const renewed = await succeed(nodes, 'cert', 'renew', 'all.internal')
  t.match(renewed, /1 of 2 edges\nnode2: off/)
  t.equal(await serialAt(eu, 'all.internal'), (await listed(nodes, 'all.internal'))?.serial)
  t.not(await serialAt(eu, 'eu.internal'), before)
  t.match(await cli(nodes, 'gateway', 'label', 'node2', 'region=eu'), {
    code: 3,
    stderr: 'stored, but only active on 0 of 1',
  })
  await succeed(nodes, 'gateway', 'label', 'node1', 'region=us')
  await restart(us)
  for (const name of ['all.internal', 'eu.internal']) await untilServed(us, name)
  await until('who has left has no file with the key', () => compiledAt(eu).length === 1)
})

t.test('config sync waits for edges, but not for one that is off', async t => {
  for (const node of [voter, eu]) startCompanion(t, node)
  await stop(us)
  for (const node of [voter, eu]) {
    await until('there is a release', () => existsSync(join(node.prefix, 'raft-structure')), 90_000)
    writeSite(node, 'include raft-structure/http.conf;')
  }
  const directory = temporaryDirectory(t)
  const push = (text: string, ...options: string[]) => {
    mkdirSync(join(directory, 'http.d'), { recursive: true })
    writeFileSync(join(directory, 'http.d/a.conf'), text)
    return cli(nodes, 'config-sync', 'push', directory, '--wait', ...options)
  }
  const mapOf = (value: number) => `map $host $pushed { default ${value}; }\n`
  t.match(await push(mapOf(1)), { code: 0, stdout: /active on 2 of 3\n {2}node2: off/ })
  t.match(readFileSync(join(eu.prefix, 'raft-structure/http.d/a.conf'), 'utf8'), mapOf(1))
  t.same(readdirSync(join(eu.prefix, 'raft-structure/certs')), [
    'all.internal.key',
    'all.internal.pem',
  ])
  const trial = await push(mapOf(2), '--canary', 'node1', '--healthy-for', '1')
  t.match(trial, { code: 0, stderr: /trial push by .* on node1/ })
  t.match(await cli([eu], 'config-sync', 'status'), {
    code: 0,
    stdout: /node1 +ok.*\nnode2 +silent/,
  })
})
