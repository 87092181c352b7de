// tier: long
// runs: oldest-nginx-in-long

/** Certificates by the compiled way, on the nginx of `NGINX_PROGRAM`: with or without shared memory. */
import { spawnSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { existsSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { connect } from 'node:tls'
import t from 'tap'
import {
  compiledLink,
  compilerServer,
  startCompiler,
} from '../../../../scripts/lib/compiler-server.ts'
import { gatewayUrl, type NodePlace } from '../../../../scripts/lib/layout.ts'
import { kill, killGateway, start, startNginx } from '../../../../scripts/lib/operations.ts'
import { killServer } from '../../../../scripts/lib/processes.ts'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { NGINX, withoutMemory } from '../../nginx-program.ts'
import { longTest } from '../../tier.ts'
import { startCluster, temporaryDirectory } from '../../whole-cluster/harness.ts'
import { HAS_PEBBLE, startPebble } from './pebble.ts'
import { cli, listed, succeed, tlsPort, visit, writeSite } from './sites.ts'

t.setTimeout(600_000)

const folder = temporaryDirectory(t)

const PRINTS_KEY =
  '[<!--# echo var="raft_certificate" --><!--# echo var="raft_certificate_key" -->]'

function settingsOf(node: NodePlace): Record<string, unknown> {
  const listen = `listen 127.0.0.1:${tlsPort(node)} ssl`
  writeSite(
    node,
    `server { ${listen} default_server; include snippets/raft-nginx/certificates.conf; return 204; }
     server { ${listen}; server_name fast.test; include raft-compiled/certificates/fast.test/*.conf; return 204; }
     server { ${listen}; server_name ssi.shop.test; include snippets/raft-nginx/certificates.conf;
       ssi on; default_type text/html; error_page 400 /page; location / { return 200 '${PRINTS_KEY}'; } }`,
  )
  return {}
}

async function save(...names: string[]): Promise<{ file: string; serial: string }> {
  const { certificate, ca, key } = await siteCertificate(names)
  const file = join(folder, 'site.pem')
  writeFileSync(file, certificate + ca + key)
  return { file, serial: new X509Certificate(certificate).serialNumber }
}

async function importNew(node: NodePlace, ...names: string[]): Promise<string> {
  const { file, serial } = await save(...names)
  await succeed([node], 'cert', 'import', file)
  return serial
}

const serialAt = async (node: NodePlace, host: string) => (await visit(node, host))?.serial
/** Workers of the previous configuration accept connections for a moment after a reload. */
const untilServed = (node: NodePlace, host: string, serial: string | null | undefined) =>
  until(`nginx serves ${host}`, async () => (await serialAt(node, host)) === serial)

function compiled(node: NodePlace, name: string): string {
  const file = join(compiledLink(node), name)
  return existsSync(file) ? readFileSync(file, 'utf8') : ''
}

const { nodes, place } = await startCluster(t, { nodes: 1, compiler: 'auto' }, settingsOf)
const node = nodes[0] as NodePlace
const serials = { fast: '', wild: '' }

t.test('a server has its certificate as a file, once there is one', async t => {
  t.equal(await visit(node, 'fast.test'), null)
  serials.wild = await importNew(node, '*.shop.test')
  await importNew(node, 'fast.test')
  await until('it is a file', () => compiled(node, 'certificates/fast.test/tls.pem') !== '')
  t.equal(statSync(join(compiledLink(node), 'certificates/fast.test/tls.pem')).mode & 0o77, 0)
  serials.fast = await importNew(node, 'fast.test')
  t.match(await listed(nodes, 'fast.test'), { serial: serials.fast, servedBy: [node.id] })
  await untilServed(node, 'fast.test', serials.fast)
  const dump = spawnSync(NGINX, ['-T', '-p', node.prefix, '-c', 'nginx.conf'], { encoding: 'utf8' })
  t.match(dump.stdout, 'ssl_certificate raft-compiled/certificates/fast.test/tls.pem;')
  t.notMatch(dump.stdout, 'PRIVATE KEY')
})

t.test('a page with server side includes prints no key', async t => {
  const requests = ['GET / HTTP/1.0\r\nHost: ssi.shop.test\r\n\r\n', 'no request\r\n\r\n']
  for (const servername of ['ssi.shop.test', 'www.shop.test']) {
    const where = { host: '127.0.0.1', port: tlsPort(node), servername, rejectUnauthorized: false }
    for (const request of servername === 'ssi.shop.test' ? requests : requests.slice(0, 1)) {
      const socket = connect(where)
      socket.write(request)
      t.match(await text(socket), /\[\]$/, `${servername}: ${request.slice(0, 5)}`)
    }
  }
})

t.test('nginx starts and serves while agent and compiler are dead', async t => {
  let account = ''
  if (HAS_PEBBLE) {
    const ports = { port: node.gatewayPort + 30, httpPort: node.gatewayPort, isSlow: false }
    const { directory, caFile, binding } = await startPebble(t, folder, ports)
    const authority = ['--directory', directory, '--directory-ca', caFile, '--agree-tos']
    await succeed(nodes, 'cert', 'add', 'acme.test', ...authority, ...binding)
    account = 'acme.test'
  }
  await until('it is compiled', () => compiled(node, 'certificate-store/keys.js').includes(account))
  const challenge = (token = 'some-token') =>
    fetch(`${gatewayUrl(node)}/.well-known/acme-challenge/${token}`)
  t.equal((await challenge()).status, 404)
  t.equal((await challenge('no/token')).status, 404)
  await killServer(compilerServer(node))
  await Promise.all([kill(node), killGateway(node)])
  await startNginx(place, node)
  t.equal(await serialAt(node, 'WWW.shop.test'), serials.wild)
  t.equal(await serialAt(node, 'fast.test'), serials.fast)
  t.equal(await visit(node, 'other.test'), null)
  if (HAS_PEBBLE) t.match(await (await challenge()).text(), /^some-token\.[\w-]{43}$/)
})

longTest('memory wins over the table, and not over a file', async t => {
  await start(place, node)
  if (withoutMemory())
    return void t.match(await succeed(nodes, 'cert', 'list'), 'no compiler reports')
  const wild = await importNew(node, '*.shop.test')
  t.equal(await serialAt(node, 'www.shop.test'), wild)
  await succeed(nodes, 'cert', 'remove', '*.shop.test')
  t.equal(await visit(node, 'www.shop.test'), null)
  t.equal(await serialAt(node, 'fast.test'), serials.fast)
})

longTest('nginx starts after a removal, and without a generation', async t => {
  await start(place, node)
  await startCompiler(place, node)
  await until('it reports', async () => (await cli(nodes, 'rules', 'compile')).code === 0)
  await succeed(nodes, 'cert', 'remove', 'fast.test')
  await untilServed(node, 'fast.test', undefined)
  await killServer(compilerServer(node))
  await killGateway(node)
  rmSync(compiledLink(node))
  t.ok(await startNginx(place, node))
  const { file, serial } = await save('fast.test')
  t.equal((await cli(nodes, 'cert', 'import', file)).code, withoutMemory() ? 3 : 0)
  if (withoutMemory()) await startCompiler(place, node)
  await untilServed(node, 'fast.test', serial)
})

longTest('where nothing reloads nginx', async t => {
  const { nodes } = await startCluster(t, { nodes: 1, compiler: 'manual' }, settingsOf)
  const node = nodes[0] as NodePlace
  await until('its folder is there', () => compiled(node, 'certificates/fast.test/tls.conf') !== '')
  for (const round of ['first', 'renewed']) {
    await succeed(nodes, 'rules', 'compile')
    const { file, serial } = await save('fast.test')
    const imported = await cli(nodes, 'cert', 'import', file)
    if (withoutMemory()) {
      t.match(imported, { code: 3, stderr: 'run "raft-nginx rules compile"' }, round)
      t.strictSame((await listed(nodes, 'fast.test'))?.servedBy, [])
      await succeed(nodes, 'rules', 'compile')
    } else t.equal(imported.code, 0, round)
    await untilServed(node, 'fast.test', serial)
    t.strictSame((await listed(nodes, 'fast.test'))?.servedBy, [node.id])
  }
})
