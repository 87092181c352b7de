/** `init`, `join` and the renewal of certificates, with real agents. The tests are the life of one cluster, in order. */
import { createPrivateKey } from 'node:crypto'
import { appendFileSync, existsSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { join } from 'node:path'
import t from 'tap'
import { DEFAULT_SHAPE, placeOf } from '../../../../scripts/lib/layout.ts'
import { sendAsNode } from '../../../src/cli/local-agent.ts'
import { type Ca, certifyNodeKey, newCa, readCa } from '../../../src/cluster/join/ca.ts'
import { joiningAddress } from '../../../src/cluster/join/cli/addresses.ts'
import { createJoinToken, parseJoinToken } from '../../../src/cluster/join/join-token.ts'
import { APPLICATION_PATH, CA_KEY_PATH, signStatement } from '../../../src/cluster/join/messages.ts'
import { assert } from '../../../src/lib/pure/assert.ts'
import { type SendToAgent, sendToOperatorPort } from '../../../src/platform/agent-client.ts'
import { FEATURE_LEVEL } from '../../../src/raft/configuration.ts'
import { run, speaker } from '../../cli/harness.ts'
import { freeBasePort } from '../../whole-cluster/harness.ts'
import { EnrolledHost } from './enrolled-host.ts'

t.setTimeout(600_000)

const DAY_MS = 86_400_000
const shape = { ...DEFAULT_SHAPE, nodes: 5 }
const { nodes } = placeOf('/', { ...shape, basePort: await freeBasePort(shape) })
const hasIpv6 = Object.values(networkInterfaces())
  .flat()
  .some(each => each?.address === '::1')
const hostAt = (at: number, ip = '127.0.0.1') => new EnrolledHost(t, `${ip}:${nodes[at]?.httpPort}`)
const first = hostAt(0)
const second = hostAt(1)
const replica = hostAt(3)
const successor = hostAt(4)
const third = hostAt(2, hasIpv6 ? '[::1]' : '127.0.0.1')
let token = ''
let admin = ''

function authority(): Ca {
  const found = readCa(first.config)
  assert(found !== null, 'the first host has the key')
  return found
}

/** Restarts agents with certificates that end in so many days, each in one file with its key. */
async function restartWith(daysLeft: number, ...hosts: readonly EnrolledHost[]): Promise<void> {
  await Promise.all(hosts.map(host => host.stop()))
  for (const host of hosts) {
    const { publicKey } = host.certificate
    const subject = {
      cluster: 'edge',
      node: host.config.nodeId,
      hosts: ['gw.example', 'fd00::1'],
      publicKey,
    }
    writeFileSync(
      host.tls('node.pem'),
      await certifyNodeKey(authority(), subject, Date.now() + (daysLeft - 365) * DAY_MS),
    )
    appendFileSync(host.tls('node.pem'), readFileSync(host.tls('node.key')))
    host.start()
  }
}

t.test('init has a dry run, can be repeated, and does not replace a node', async t => {
  const before = first.files()
  t.match(await first.setUp('init', '--name', 'edge', '--dry-run'), {
    code: 0,
    stdout: /would write .*ca\.key/,
  })
  for (const wrong of [
    ['--name', 'a b'],
    ['--address', '10.0.0.256'],
    ['--address', '::'],
    ['--machine', 'kv'],
  ]) {
    t.match(await first.setUp('init', '--name', 'edge', ...wrong), { code: 2, stderr: /It must/ })
  }
  t.strictSame(first.files(), before)
  const created = await first.setUp('init', '--name', 'edge', '--label', 'region=eu')
  t.match(created, { code: 0, stdout: `sudo raft-nginx join ${first.address} --token rn2.` })
  const again = JSON.parse(
    (await first.setUp('init', '--secure', '--name', 'edge', '--json')).stdout,
  )
  t.match(again, { changed: false, cluster: 'edge' })
  t.equal(Math.round((Date.parse(again.expires) - Date.now()) / 600_000), 6, 'valid for an hour')
  token = again.token
  t.match(await first.setUp('init', '--name', 'other'), { code: 1, stderr: /already the node/ })
  t.match(await first.setUp('init', '--name', 'edge', '--address', second.address), {
    code: 1,
    stderr: /To move it/,
  })
  const settings = JSON.parse(readFileSync(first.places.config, 'utf8'))
  writeFileSync(
    first.places.config,
    JSON.stringify({ ...settings, secure: 'basic', limits: { key_bytes_max: 300 } }),
  )
  first.start()
  await first.settled()
})

t.test('previews of init, join and host change neither a host nor the cluster', async t => {
  const state = async (): Promise<{ files: object; index: number }> => ({
    // The running agent replaces its list of members through this file, at times of its own.
    files: [first.files().filter(file => !file.endsWith('known-members.json.tmp')), second.files()],
    index: JSON.parse((await first.ask('status', '--json')).stdout).nodes[0].status.commitIndex,
  })
  await first.until('it has raised the feature level', async () =>
    (await first.ask('status', '--json')).stdout.includes(`"featureLevel":${FEATURE_LEVEL}`),
  )
  await first.until('it has listed the members', async () =>
    first.files().some(file => file.endsWith('known-members.json')),
  )
  await first.until('it has recorded the tokens of init', () =>
    first.files().every(file => !file.includes('join-token.')),
  )
  await first.until('it has its label', async () =>
    (await first.ask('gateway', 'list')).stdout.includes('region=eu'),
  )
  const before = await state()
  const preview = ['--preview', '--json']
  for (const [ran, says] of [
    [await second.setUp('init', '--name', 'prod', ...preview), /create the CA of the cluster prod/],
    [await second.setUp('join', first.address, '--token', token, ...preview), /join the cluster/],
    [await first.change('refresh', '--write-rate', '7', ...preview), /raft-nginx\.conf/],
    [await first.change('remove', '--purge', ...preview), /raft-nginx/],
  ] as const) {
    t.equal(ran.code, 0, ran.stderr)
    const { preview: isPreview, summary } = JSON.parse(ran.stdout)
    t.match([isPreview, summary.join('\n')], [true, says])
  }
  t.strictSame(await state(), before)
})

t.test('a refused or failed join changes neither the host nor the cluster', async t => {
  const before = second.files()
  const foreign = createJoinToken(await newCa('edge'), new Date(Date.now() + DAY_MS), 'voter')
  const cases: readonly (readonly [readonly string[], number, RegExp])[] = [
    [[token.slice(0, -1)], 2, /not a complete join token/],
    [[`${token.slice(0, -8)}AAAAAAAA`], 1, /is not valid/],
    [[token.replace('rn2.AA', 'rn2.AB')], 1, /is not valid/],
    [[`rn1.${'A'.repeat(60)}`], 2, /without a role is no longer accepted/],
    [[foreign], 1, /for another cluster/],
    [[createJoinToken(authority(), new Date(), 'voter')], 1, /expired at .*join-token/],
    [[token, '--node', first.config.nodeId], 1, /is the name of a member/],
    [[token, '--address', first.address], 1, /in use/],
    [[token, '--listen', second.address], 1, /the agent needs the ports/],
    [[token, '--dry-run'], 0, /^$/],
  ]
  for (const [args, code, stderr] of cases) {
    t.match(await second.setUp('join', first.address, '--token', ...args), { code, stderr })
  }
  const gateway = await speaker(t, (_, answer) => answer(403, '{"code":"FORBIDDEN"}'))
  const wrongPorts = [[gateway.name], [first.config.transport.listen, '--timeout', '1']]
  for (const args of wrongPorts)
    t.match((await second.setUp('join', ...args, '--token', token)).stderr, /usually 8185/)
  t.throws(() => joiningAddress({ host: 'localhost', port: 8185 }, '10.0.0.2'), /cannot reach/)
  t.notMatch(first.log, /issuing a certificate/)
  second.configureNginx(`upstream raft_local { server ${second.address}; }`)
  t.match(await second.setUp('join', first.address, '--token', token), {
    code: 1,
    stderr: /duplicate upstream/,
  })
  second.configureNginx('')
  t.strictSame(second.files(), before)
  t.equal(JSON.parse((await first.ask('members', '--json')).stdout).members.length, 1)
})

t.test('no secret crosses the network, and a changed answer is refused', async t => {
  const answers: string[] = []
  let limit = ':301'
  const proxy = await speaker(t, ({ body }, answer) => {
    const request = { method: 'POST', path: APPLICATION_PATH, signal: AbortSignal.timeout(60_000) }
    void sendToOperatorPort(first, request, body).then(real => {
      answers.push(real.body)
      answer(real.status, real.body.replace(':300}', `${limit}}`))
    })
  })
  t.match(await second.setUp('join', proxy.name, '--token', token), {
    code: 1,
    stderr: /not from the cluster/,
  })
  limit = ':300'
  t.match(await second.setUp('join', proxy.name, '--token', token), { code: 0 })
  const traffic = JSON.stringify([proxy.seen, answers])
  for (const secret of [
    'PRIVATE KEY',
    token.slice(-20),
    parseJoinToken(token)?.secret.toString('base64url'),
  ]) {
    t.notOk(traffic.includes(secret ?? ''))
  }
  t.equal(second.config.limits.keyBytesMax, 300, "the cluster's settings")
  t.notMatch(readFileSync(second.places.config, 'utf8'), /timeout/, 'but no defaults')
})

t.test('one token makes three voters of hosts with one name, with client tokens on', async t => {
  admin = JSON.parse((await first.ask('acl', 'bootstrap', '--json')).stdout).secret
  t.match(await third.setUp('join', first.address, '--token', token), { code: 0 })
  for (const host of [second, third]) host.start()
  for (const host of [second, third]) {
    await host.settled()
    t.equal(statSync(host.tls('ca.key')).mode & 0o777, 0o600)
    const [own, founders] = [host, first].map(each =>
      readFileSync(each.config.certificates.keyFile, 'utf8'),
    )
    t.equal(own, founders, 'it has the key file for the certificates of sites')
  }
  await third.until('status shows them, without a token', async () =>
    (await run(['status', '--config', third.places.config])).stdout.includes('3 voters, 3 ready'),
  )
  for (const { address } of [first, second, third]) {
    const headers = { 'X-Consul-Token': admin, 'X-Raft-Forward': '1' }
    const written = await fetch(`http://${address}/v1/kv/a`, { method: 'PUT', headers, body: '1' })
    t.equal(written.status, 200, 'a follower forwards the write of a command with a token')
  }
  t.match(await third.ask('status'), { code: 1, stderr: /send a token/ })
  t.match(await third.setUp('join', first.address, '--token', token), {
    code: 0,
    stdout: /unchanged/,
  })
})

t.test('without the first host, a host joins and certificates are renewed', async t => {
  await first.stop()
  const made = await run(['join-token', '--replica', '--json', '--config', second.places.config])
  const args = ['--token', JSON.parse(made.stdout).token, '--node', 'replica']
  const joinAs = (...more: string[]) => replica.setUp('join', third.address, ...args, ...more)
  t.match(await joinAs('--edge'), { code: 2, stderr: /For a replica, use --replica/ })
  t.match(await joinAs('--replica', '--label', 'region=us'), { code: 0 })
  const { stdout: labels } = await third.ask('gateway', 'list', '--token', admin)
  t.match(labels, 'region=us', 'before its agent starts')
  await restartWith(200, replica, second)
  for (const host of [replica, second]) {
    await host.until('it has renewed', () => host.daysLeft === 365)
    t.match(readFileSync(host.tls('node.pem'), 'utf8'), 'PRIVATE KEY', 'the rest of the file stays')
    t.ok(host.certificate.checkHost('gw.example') && host.certificate.checkIP('fd00::1'))
  }
})

t.test('the key of the CA goes to no replica, and not over plain HTTP', async t => {
  const request = (host: EnrolledHost, send: SendToAgent | null) => {
    const { incarnation } = JSON.parse(
      readFileSync(join(host.places.data, 'identity.json'), 'utf8'),
    )
    const message = host.certificate.toString()
    const proof = signStatement(
      ['ca-key', message, incarnation],
      createPrivateKey(readFileSync(host.tls('node.key'))),
    )
    const to = { address: third.address, raftBind: third.config.transport.listen }
    const head = { method: 'POST', path: CA_KEY_PATH, headers: { 'X-Consul-Token': admin } }
    return send?.(
      to,
      { ...head, signal: AbortSignal.timeout(60_000) },
      JSON.stringify({ message, proof }),
    )
  }
  for (const [host, send, status] of [
    [second, sendAsNode(second.config), 200],
    [second, sendToOperatorPort, 403],
    [second, sendAsNode(replica.config), 403],
    [replica, sendAsNode(replica.config), 403],
  ] as const) {
    // 503 during an election.
    await third.until(
      `it answers ${status}`,
      async () => (await request(host, send))?.status === status,
    )
  }
  t.notOk(existsSync(replica.tls('ca.key')))
})

t.test('a cluster that was off until all certificates had expired comes back', async t => {
  const hosts = [first, second, third, replica]
  await restartWith(-0.01, ...hosts)
  for (const host of hosts) {
    await host.settled()
    t.equal(host.daysLeft, 365)
  }
  await replica.stop()
})

t.test('a removed node does not renew, not even when its name is in use again', async t => {
  const name = first.config.nodeId
  await first.stop()
  t.match(await second.ask('remove', name, '--token', admin), { code: 0 })
  for (const host of [second, third]) {
    await host.until('it knows of the removal', async () => {
      const { code, stdout } = await host.ask('members', '--token', admin)
      return code === 0 && !stdout.includes(first.address)
    })
  }
  await first.until('a repeated join says so', async () =>
    (await first.setUp('join', second.address, '--token', token)).stderr.includes(
      'has removed this host',
    ),
  )
  await restartWith(100, first)
  await first.until('it is refused', () => /not renewed yet.*is not a member/.test(first.log))
  const made = await run(['join-token', '--json', '--config', second.places.config])
  t.match(
    await successor.setUp(
      'join',
      second.address,
      '--token',
      JSON.parse(made.stdout).token,
      '--node',
      name,
    ),
    {
      code: 0,
    },
  )
  await first.until('it cannot take that place', () => /the name now belongs/.test(first.log))
  await first.stop()
  successor.start()
  await successor.settled()
  first.start()
  await first.until('it is refused again', () => /was revoked by its removal/.test(first.log))
  t.equal(first.daysLeft, 100)
})

t.test('the first host forms no second cluster after the loss of its data', async t => {
  await first.stop()
  rmSync(first.places.data, { recursive: true })
  first.start()
  await first.until('it asks to join', () => /not joined.*already a member/.test(first.log))
  t.notOk(await first.isReady())
})
