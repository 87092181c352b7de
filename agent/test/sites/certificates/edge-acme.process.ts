/**
 * Three gateways get certificates from pebble, which refuses a quarter of all nonces, and serve them from memory.
 * `--long` makes its validations slow too. `PEBBLE_PROGRAM` and `NGINX_PROGRAM` choose other versions.
 */
import { spawnSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { agentUrl, gatewayUrl, type NodePlace } from '../../../../scripts/lib/layout.ts'
import {
  kill,
  killGateway,
  pause,
  resume,
  start,
  startNginx,
} from '../../../../scripts/lib/operations.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { withoutMemory } from '../../nginx-program.ts'
import { sized } from '../../tier.ts'
import { startCluster, type TestCluster, temporaryDirectory } from '../../whole-cluster/harness.ts'
import { type Answer, BINDING, HAS_PEBBLE, type Pebble, startPebble } from './pebble.ts'
import { cli, listed, succeed, tlsPort, visit, writeSite } from './sites.ts'

t.setTimeout(800_000)
const DAY_MS = 86_400_000
/** Includes a back-off, in case a slow host fails an attempt. */
const ORDER_MS = 120_000

const skip = HAS_PEBBLE ? withoutMemory() : 'pebble is not installed'

let cluster: TestCluster
let pebble: Pebble
const folder = temporaryDirectory(t)
const hook = join(folder, 'dns-hook')

const numberOf = ({ id }: NodePlace) => Number(id.at(-1))
/** Each gateway has "port 80" on an address of its own. */
const addressOf = (node: NodePlace) => `127.0.0.${numberOf(node) + 1}`
const httpPort = (node: NodePlace) => node.gatewayPort - 100 * numberOf(node) + 20
/** The options that give a token, while the cluster requires one. */
let asAdmin: string[] = []
const cert = (...args: string[]) => cli(cluster.nodes, 'cert', ...args, ...asAdmin)
const must = (...args: string[]) => succeed(cluster.nodes, ...args, ...asAdmin)
const info = (name: string) => listed(cluster.nodes, name, ...asAdmin)
const count = (path: string) => pebble.accepted.filter(each => each.path.startsWith(path)).length
const json = (status: number, body: object, headers = {}): Answer => ({
  status,
  headers,
  body: JSON.stringify(body),
})

function settingsOf(node: NodePlace): Record<string, unknown> {
  const tls = `listen 127.0.0.1:${tlsPort(node)} ssl; include snippets/raft-nginx/certificates.conf; return 204;`
  writeSite(
    node,
    `server { listen ${addressOf(node)}:${httpPort(node)}; deny all; include snippets/raft-nginx/acme-challenge.conf; }
     server { server_name _; ${tls} }
     server { server_name shop.test alias.test; ${tls} }`,
  )
  return { certificates: { dns_hook: hook }, election_timeout_ms: 2_000 }
}

async function point(host: string, address: string): Promise<void> {
  const body = JSON.stringify({ host, addresses: [address] })
  for (const path of ['clear-a', 'add-a'])
    await fetch(`${pebble.dns}/${path}`, { method: 'POST', body })
}

async function untilServed(name: string, host = name): Promise<void> {
  const isServed = async () => {
    const found = await info(name)
    if (found?.ordering !== false || found.servedBy.length < 3) return false
    const visits = await Promise.all(cluster.nodes.map(node => visit(node, host)))
    return visits.every(each => each?.serial === found.serial)
  }
  await until(`every gateway serves ${name}`, isServed, ORDER_MS)
}

function test(name: string, body: (t: Test, node: NodePlace) => Promise<void>): void {
  t.test(name, { skip, timeout: 300_000 }, async t => {
    pebble.intercept = (_path, forward) => forward()
    const [follower] = cluster.others(await cluster.leader())
    await body(t, follower as NodePlace)
  })
}

const longTest = sized<typeof test>(() => {}, test)

if (!skip) {
  cluster = await startCluster(t, { peers: 'secret' }, settingsOf)
  const port = cluster.place.shape.basePort
  const isSlow = process.argv.includes('--long')
  pebble = await startPebble(t, folder, { port: port + 30, httpPort: port + 20, isSlow })
}

/** Always named, so that no failure of a test leads to the default authority. */
const issue = (...args: string[]) => cert('issue', '--directory', pebble.directory, ...args)

test('the first request says what is missing', async t => {
  const args = ['shop.test', '--email', 'me@shop.test']
  t.match(await issue(...args), { code: 1, stderr: /--directory-ca/ })
  args.push('--directory-ca', pebble.caFile)
  t.match(await issue(...args), { code: 1, stderr: /terms at data:.* --agree-tos/ })
  args.push('--agree-tos')
  t.match(await issue(...args), { code: 1, stderr: /needs --eab-kid/ })
  t.match(await issue(...args, '--profile', 'gold'), { code: 1, stderr: /no profile gold/ })
  t.match(await issue('https://shop.test/'), { code: 1, stderr: /is not a host name/ })
  t.equal(await must('cert', 'list'), 'no certificates\n')
})

test('every gateway answers challenges, and serves the certificate', async (t, node) => {
  for (const each of cluster.nodes) await point(`${each.id}.shop.test`, addressOf(each))
  const names = ['Shop.Test', ...cluster.nodes.map(({ id }) => `${id}.shop.test`)]
  const { binding } = pebble
  const issued = await issue(...names, '--directory-ca', pebble.caFile, '--agree-tos', ...binding)
  t.match(issued, { code: 0, stdout: /shop\.test .* issued +Pebble.* 5 / }, issued.stderr)
  await untilServed('shop.test', 'NODE1.shop.test')
  const { expires, nextOrder, serial } = (await info('shop.test')) ?? {}
  const daysBefore = (Date.parse(expires ?? '') - Date.parse(nextOrder ?? '')) / DAY_MS
  t.ok(daysBefore > 0.9 && daysBefore < 4.1, `renewed ${daysBefore} days before the end`)
  t.equal((await issue(...names)).code, 0)
  t.equal(count('/finalize'), 1, 'the same request orders nothing')
  t.equal(await visit(node, 'unknown.test'), null)
  t.match(await visit(node, 'alias.test'), { serial }, "falls back to the server's first name")
  for (const maxVersion of ['TLSv1.2', 'TLSv1.3'] as const) {
    const session = (await visit(node, 'shop.test', { maxVersion }))?.session
    t.match(await visit(node, 'shop.test', { maxVersion, session }), { isResumed: true })
  }
  const metrics = await (await fetch(`${agentUrl(node)}/metrics`)).text()
  t.match(metrics, `expiry_timestamp_seconds{name="shop.test"} ${Date.parse(expires ?? '') / 1000}`)
})

longTest('a failed renewal keeps the old certificate, and waits', async (t, node) => {
  const { serial } = (await info('shop.test')) ?? {}
  // A new name, because pebble may reuse the validation of the others.
  await point('new.shop.test', '127.0.0.9')
  const stderr = /validation of new.shop.test failed.*acme-challenge.conf\n.*tries again/
  t.match(await issue('shop.test', 'new.shop.test'), { code: 1, stderr })
  t.match(await visit(node, 'shop.test'), { serial })
  await point('new.shop.test', '127.0.0.1')
  t.match(await must('cert', 'renew', 'shop.test'), 'renewed')
  await untilServed('shop.test')
  t.not((await info('shop.test'))?.serial, serial)
})

longTest('the orderer is killed at each step, and nothing is ordered twice', async t => {
  const before = [count('/order-plz'), count('/finalize')]
  const steps = ['/order-plz', '/authZ', '/chalZ', '/finalize', '/certZ']
  let restarted: Promise<unknown> = Promise.resolve()
  pebble.intercept = async (path, forward) => {
    const answer = await forward()
    if (answer.status >= 300 || !path.startsWith(steps[0] ?? '-')) return answer
    steps.shift()
    await restarted
    const leader = await cluster.leader()
    await kill(leader)
    restarted = start(cluster.place, leader)
    return answer
  }
  await issue('killed.test', '--no-wait')
  await until('each step has had its kill', () => steps.length === 0, ORDER_MS)
  await untilServed('killed.test')
  await restarted
  t.strictSame([count('/order-plz') - 1, count('/finalize') - 1], before)
})

longTest('a gateway that is cut off passes validations, and catches up later', async (t, node) => {
  const others = cluster.others(node)
  await point('cut.test', addressOf(node))
  const downloads = count('/certZ')
  pause(node)
  try {
    const body = JSON.stringify({ names: ['cut.test'], directory: pebble.directory })
    await fetch(`${agentUrl(others[0] ?? node)}/v1/certificates/issue`, { method: 'POST', body })
    await until('it is issued', () => count('/certZ') > downloads, ORDER_MS)
    t.ok(await visit(node, 'shop.test'), 'it serves what it had')
    t.equal(await visit(node, 'cut.test'), null)
  } finally {
    resume(node)
  }
  await untilServed('cut.test')
  const unknown = `${gatewayUrl(node)}/.well-known/acme-challenge/unknown`
  await until('unknown tokens get 404', async () => (await fetch(unknown)).status === 404)
})

longTest('a wildcard is proved by the DNS hook', async t => {
  writeFileSync(hook, '#!/bin/sh\necho wrong password >&2; exit 3\n', { mode: 0o755 })
  const stderr = /present _acme-challenge.wild.test. exited with 3. wrong password/
  t.match(await issue('*.wild.test', 'wild.test', '--key-type', 'rsa'), { code: 1, stderr })
  writeFileSync(
    hook,
    `#!${process.execPath}
    const [action, host, value] = process.argv.slice(2)
    require('fs').appendFileSync('${hook}.log', action + ' ')
    const path = action === 'present' ? 'set-txt' : 'clear-txt'
    require('http').request('${pebble.dns}/' + path, { method: 'POST' }).end(JSON.stringify({ host, value }))`,
  )
  await must('cert', 'renew', '*.wild.test')
  await untilServed('*.wild.test', 'any.wild.test')
  t.match(readFileSync(`${hook}.log`, 'utf8'), /present present cleanup cleanup $/)
})

longTest('a key lists the names', async (t, node) => {
  await must('kv', 'put', 'names', 'one.test\r\n')
  t.match(await issue('--from-key', 'names'), { code: 1, stderr: /anybody may write/ })
  asAdmin = ['--token', JSON.parse(await must('acl', 'bootstrap', '--json')).secret]
  t.teardown(async () => {
    await must('acl', 'disable')
    asAdmin = []
  })
  t.equal((await issue('--from-key', 'names')).code, 0)
  await untilServed('one.test')
  await must('kv', 'put', 'names', 'one,test!\nbücher.test')
  await untilServed('xn--bcher-kva.test')
  t.match(await must('cert', 'list'), 'line 1: "test!" is not a host name')
  t.match(await cert('remove', 'one.test', '--force'), {
    code: 1,
    stderr: /the store key names lists one.test/,
  })
  await must('kv', 'put', 'names', '["bücher.test"]')
  await until('its renewal ends', async () => (await info('one.test'))?.nextOrder === null)
  t.ok(await visit(node, 'one.test'))
  await must('cert', 'remove', 'one.test')
  await until('nginx has dropped it', async () => (await visit(node, 'one.test')) === null)
})

longTest('the renewal follows the window that the authority suggests', async t => {
  const start = new Date(Date.now() + DAY_MS)
  const suggestedWindow = { start, end: new Date(start.getTime() + 1_000) }
  let id = ''
  const orders: { payload: string; status: number }[] = []
  pebble.intercept = async (path, forward, payload) => {
    if (path.startsWith('/ari/')) {
      id = path.slice('/ari/'.length)
      return json(200, { suggestedWindow })
    }
    const answer = await forward()
    if (path === '/order-plz') orders.push({ payload, status: answer.status })
    const renewalInfo = new URL('/ari', pebble.directory)
    return path === '/dir' ? json(200, { ...JSON.parse(answer.body), renewalInfo }) : answer
  }
  await issue('ari.test')
  const planned = async () => Date.parse((await info('ari.test'))?.nextOrder ?? '')
  await until('it is planned', async () => Math.abs((await planned()) - start.getTime()) <= 1_000)
  const serial = Buffer.from(id.split('.')[1] ?? '', 'base64url').toString('hex')
  t.equal(BigInt(`0x${serial}`), BigInt(`0x${(await info('ari.test'))?.serial}`))
  const replaces = `"replaces":"${id}"`
  await must('cert', 'renew', 'ari.test')
  // A newer pebble answers 500 if the serial number begins with DER's zero byte, which 1 of 256 does.
  const statuses = serial.startsWith('00') ? [201, 500] : [201]
  t.ok(
    orders.some(({ payload, status }) => payload.includes(replaces) && statuses.includes(status)),
  )
})

longTest('a trial changes nothing', async t => {
  const before = await must('--json', 'cert', 'list')
  const passed = await issue('trial.test', '--trial')
  t.match(passed, { code: 0, stdout: /the trial for trial.test passed at .*Pebble/ }, passed.stderr)
  await point('failing.test', '127.0.0.9')
  const stderr = /the trial at .* failed: the validation of failing.test failed/
  t.match(await issue('shop.test', 'failing.test', '--trial'), { code: 1, stderr })
  t.equal(await must('--json', 'cert', 'list'), before)
})

longTest('cert revoke replaces first', async t => {
  const { serial } = (await info('shop.test')) ?? {}
  let isRefusing = true
  let served: (string | undefined)[] = []
  pebble.intercept = async (path, forward) => {
    if (path === '/order-plz' && isRefusing) return json(403, { detail: 'not today' })
    if (path !== '/revoke-cert') return forward()
    const visits = await Promise.all(cluster.nodes.map(node => visit(node, 'shop.test')))
    served = visits.map(each => each?.serial)
    return forward()
  }
  const stderr = /is not revoked, because it has no replacement yet: .*not today\n.*--now/
  t.match(await cert('revoke', 'shop.test'), { code: 1, stderr })
  t.match(await must('cert', 'list'), `shop.test: serial ${serial} is not revoked yet`)
  t.equal(count('/revoke-cert'), 0)
  isRefusing = false
  const said = await must('cert', 'revoke', 'shop.test', '--reason', 'keyCompromise')
  const next = (await info('shop.test'))?.serial
  t.match(said, new RegExp(`^ordered a new .*${next}.*\nrevoked the certificate .*${serial}`))
  t.strictSame(served, [next, next, next])
  isRefusing = true
  t.match(await cert('revoke', 'ari.test', '--now'), {
    code: 1,
    stderr: /revoked the .* but .*not today/,
  })
  t.match(await info('ari.test'), { error: /it is revoked/ })
  await must('cert', 'remove', 'ari.test', '--force')
})

longTest(
  'a rate limit is kept, also by the next leader; a restarted nginx is filled',
  async (t, node) => {
    let refused = 0
    pebble.intercept = async (path, forward) => {
      if (path !== '/order-plz') return forward()
      refused++
      return json(429, { detail: 'too many orders' }, { 'retry-after': '7200' })
    }
    t.match(await issue('limited.test'), { code: 1, stderr: /too many orders/ })
    const before = refused
    const leader = await cluster.leader()
    await Promise.all([kill(leader), killGateway(node)])
    await Promise.all([start(cluster.place, leader), startNginx(cluster.place, node)])
    await untilServed('shop.test')
    t.match(await cert('renew', 'limited.test'), { code: 1, stderr: /too many orders/ })
    t.match(await issue('other.test'), { code: 1, stderr: /rate limit/ })
    t.ok(Date.parse((await info('limited.test'))?.nextOrder ?? '') > Date.now() + 3_600_000)
    t.equal(refused, before)
  },
)

test('no file and no route has a private key', async (t, node) => {
  const { directory } = cluster.place
  await must('backup', join(directory, 'backup'))
  const storeKey = readFileSync(join(node.dataDirectory, 'certificates.key'), 'utf8').trim()
  const holding = (secret: string): string[] =>
    spawnSync('grep', ['-rlFe', secret], { cwd: directory, encoding: 'utf8' }).stdout.match(
      /.+/g,
    ) ?? []
  t.ok(holding('BEGIN CERTIFICATE').includes('backup'))
  t.strictSame([...holding('PRIVATE KEY'), ...holding(BINDING.key)], [])
  t.strictSame(
    holding(storeKey).sort(),
    cluster.nodes.map(({ id }) => `${id}/data/certificates.key`),
  )
  await must('kv', 'put', 'own', 'value')
  const keys = await (await fetch(`${agentUrl(node)}/v1/kv/?keys`)).json()
  t.strictSame(keys, sized(['own'], ['names', 'own']))
  t.notOk((await fetch(`${gatewayUrl(node)}/v1/certificates`)).ok)
  const asked = await fetch(`${agentUrl(node)}/v1/certificates/store-key`, { method: 'POST' })
  t.equal(asked.status, 403)
})
