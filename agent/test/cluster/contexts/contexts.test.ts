// tier: rest

/** Contexts, and whom the command line believes. Stand-ins play the servers; laptop.process.ts has a real cluster. */
import { once } from 'node:events'
import {
  chmodSync,
  chownSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { createServer } from 'node:https'
import { type AddressInfo, createServer as createTcpServer, type Server } from 'node:net'
import { dirname, join } from 'node:path'
import t, { type Test } from 'tap'
import { mayCarryToken, parseEndpoint, transportTo } from '../../../src/cli/endpoint.ts'
import { pinOf } from '../../../src/cli/tls.ts'
import { type Ca, newCa } from '../../../src/cluster/join/ca.ts'
import { issueNodeCertificate, signVoterCertificate } from '../../../src/cluster/join/signing.ts'
import { createKeyPair, keyText } from '../../../src/lib/os/key-pairs.ts'
import type { SendToAgent } from '../../../src/platform/agent-client.ts'
import { askAgent } from '../../../src/platform/gather/members.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { run, speaker } from '../../cli/harness.ts'

const ours = await newCa('prod')
const foreign = await newCa('prod')
const PIN = pinOf(ours.certificate)
const MEMBERS = '{"leader":"n1","members":[]}'

/** @param sent the CA's certificate that follows in the chain */
async function credentials(signer: Ca, role: 'voter' | 'replica', sent = signer) {
  const ca = { certificate: signer.certificate.toString(), key: keyText(signer.key) }
  const names = { cluster: 'prod', node: asNodeId('n1'), hosts: ['127.0.0.1'] }
  const node = await issueNodeCertificate(ca, { ...names, from: new Date(), days: 1 })
  if (role === 'replica') return { cert: node.certificate + sent.certificate, key: node.key }
  const { publicKey, privateKey } = createKeyPair()
  const leaf = await signVoterCertificate(ca, node.certificate, keyText(publicKey))
  return { cert: leaf + sent.certificate, key: keyText(privateKey) }
}

async function listening(t: Test, server: Server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => void server.close())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

/** Records the tokens that it gets. @param location redirects there */
async function member(t: Test, shown: { cert: string; key: string }, location?: string) {
  const tokens: unknown[] = []
  const server = createServer(shown, ({ headers }, outgoing) => {
    tokens.push(headers['x-consul-token'])
    outgoing.writeHead(location ? 307 : 200, location ? { location } : {}).end(MEMBERS)
  })
  return { name: await listening(t, server), tokens }
}

function laptop(t: Test) {
  const HOME = t.testdir()
  const cli = (line: string, env: Record<string, string> = {}) =>
    run(line.split(' '), { env: { HOME, ...env } })
  return { HOME, cli, file: join(HOME, '.config/raft-nginx/contexts.json') }
}

const voter = await credentials(ours, 'voter')

t.test('only a voter of the cluster gets the token', async t => {
  const { cli, HOME } = laptop(t)
  writeFileSync(join(HOME, 'ca.pem'), ours.certificate.toString().replaceAll('\n', '\r'))
  for (const [who, shown, says] of [
    ['a replica', await credentials(ours, 'replica'), /not a voter/],
    ['another cluster', await credentials(foreign, 'voter'), /not from the cluster's CA/],
    [
      'one that appends our CA',
      await credentials(foreign, 'voter', ours),
      /not from the cluster's CA/,
    ],
  ] as const) {
    const { name, tokens } = await member(t, shown)
    for (const ca of [PIN, join(HOME, 'ca.pem')])
      t.match(
        await cli(`-e ${name} --cluster-ca ${ca} --token s members`),
        { code: 3, stderr: says },
        who,
      )
    t.strictSame(tokens, [])
  }
  const plain = await speaker(t, (_seen, answer) => answer(200, MEMBERS))
  const pinned = `--cluster-ca ${PIN} --token s members`
  t.match(await cli(`-e ${plain.name} ${pinned}`), { code: 3, stderr: /does not speak TLS/ })
  t.match(await cli(`-e http://${plain.name} ${pinned}`), { code: 2, stderr: /requires TLS/ })
  const unset = { RAFT_NGINX_ENDPOINT: plain.name, RAFT_NGINX_CLUSTER_CA: '' }
  t.match(await cli('--token s members', unset), { code: 2, stderr: /is empty/ })
  const redirecting = await member(t, voter, `http://${plain.name}/`)
  t.match(await cli(`-e ${redirecting.name} --timeout 0.4 ${pinned}`), { code: 3 })
  const gateway = transportTo([parseEndpoint('https://gateway.example', 's')])
  await t.rejects(
    gateway(plain.name, { method: 'GET', path: '/' }, AbortSignal.timeout(9000)),
    /did not follow the redirect.*token would be sent over plain HTTP/,
  )
  t.strictSame(plain.seen, [])
  const { name, tokens } = await member(t, voter)
  t.match(await cli(`-e https://${name} --token s members`), {
    code: 3,
    stderr: /give --cluster-ca/,
  })
  for (const typed of [
    PIN,
    `SHA256 Fingerprint=${ours.certificate.fingerprint256}\r\n`,
    `${pinOf(foreign.certificate)}, ${PIN}`,
  ]) {
    const env = { RAFT_NGINX_ENDPOINT: name, RAFT_NGINX_CLUSTER_CA: typed, RAFT_NGINX_TOKEN: 's' }
    t.match(await cli('members', env), { code: 0 }, typed)
  }
  t.strictSame(tokens, ['s', 's', 's'])
  t.match(await cli(`-e ${name} --cluster-ca ${PIN.slice(0, -1)} members`), {
    code: 2,
    stderr: /64 hex/,
  })
})

t.test('an agent that asks a replica keeps the token of its caller', async t => {
  const question = { path: '/status', token: 's', timeoutMs: 9000, parse: (json: unknown) => json }
  const echo: SendToAgent = async (_to, { headers }) => ({
    status: 200,
    headers: {},
    body: JSON.stringify(headers),
  })
  t.strictSame(await askAgent(echo, { address: 'h:1', role: 'edge' }, question), {})
})

t.test('an endpoint that says nothing leaves time for the next', async t => {
  const silent = await listening(
    t,
    createTcpServer(socket => socket.resume().on('error', () => {})),
  )
  const { name } = await member(t, voter)
  t.match(await run(`-e ${silent},${name} --cluster-ca ${PIN} members`.split(' ')), { code: 0 })
})

t.test('flags and variables come before the current context', async t => {
  const { cli, file } = laptop(t)
  const a = await member(t, voter)
  const b = await member(t, voter)
  const plain = await speaker(t, (_seen, answer) => answer(200, MEMBERS))
  for (const [name, { name: address }] of Object.entries({ a, b }))
    t.match(
      await cli(`context add ${name} -e ${address} --cluster-ca ${PIN} --token secret-${name}`),
      { code: 0 },
    )
  await cli('context use a')
  t.equal(statSync(file).mode & 0o777, 0o600)
  const reached = async (flags: string, env?: Record<string, string>): Promise<string> => {
    for (const list of [a.tokens, b.tokens, plain.seen]) list.length = 0
    const { stderr } = await cli(`${flags} members`.trim(), env)
    const seen = {
      a: a.tokens,
      b: b.tokens,
      plain: plain.seen.map(each => each.headers['x-consul-token']),
    }
    return stderr + Object.entries(seen).flatMap(([at, all]) => all.map(one => `${at} ${one}`))
  }
  t.equal(await reached(''), 'a secret-a')
  t.equal(await reached('', { RAFT_NGINX_CONTEXT: 'b' }), 'b secret-b')
  t.equal(
    await reached('--context b', { RAFT_NGINX_CONTEXT: 'a', RAFT_NGINX_ENDPOINT: plain.name }),
    'b secret-b',
  )
  t.equal(await reached('', { RAFT_NGINX_TOKEN: 'mine' }), 'a mine')
  t.equal(await reached(`-e ${plain.name}`, { RAFT_NGINX_CONTEXT: 'b' }), 'plain undefined')
  t.equal(await reached('', { RAFT_NGINX_ENDPOINT: plain.name }), 'plain undefined')
  t.equal(await reached(`--context a -e ${b.name}`), 'b secret-a')
  t.match(await reached(`--context a -e http://${plain.name}`), /requires TLS\n$/)
  t.match(
    await reached('', { RAFT_NGINX_CONTEXT: 'b', RAFT_NGINX_ENDPOINT: plain.name }),
    /unset one of them\n$/,
  )
  t.match(await reached('', { RAFT_NGINX_CONTEXT: '' }), /is empty.*\n$/)
  t.match(
    await reached('', { RAFT_NGINX_CLUSTER_CA: PIN }),
    /without an endpoint: add --endpoint.*\n$/,
  )
  t.match(await reached('--context c'), /there are: a, b\n$/)

  t.match(await cli('members add x h:1'), { code: 0, stderr: /^context: a\n/ })
  t.hasStrict(JSON.parse((await cli('members add x h:1 --json')).stdout), { context: 'a' })
  for (const line of [
    'init --name a --address 127.0.0.1',
    'join 127.0.0.1',
    'host refresh',
    'tls show',
    'status --config x',
  ])
    t.match(
      await cli(`--context a ${line} --preview`),
      { code: 2, stderr: /acts on this host/ },
      line,
    )
  t.match(await cli(`tls init --nodes n --dir ${dirname(file)}/tls --preview`), {
    code: 0,
    stderr: /^$/,
  })

  const before = readFileSync(file, 'utf8')
  for (const line of ['add c -e x.example --no-check', 'set a --token x', 'use b', 'remove a'])
    t.match(await cli(`context ${line} --preview`), { code: 0, stdout: /^would / }, line)
  t.match(await cli(`context add a -e ${b.name} --cluster-ca ${PIN}`), {
    code: 1,
    stderr: /context set a/,
  })
  t.match(await cli(`context add c -e ${plain.name} --cluster-ca ${PIN}`), {
    code: 3,
    stderr: /Nothing was saved/,
  })
  t.equal(readFileSync(file, 'utf8'), before)
  for (const line of ['list', 'show', 'show b --json', 'list --json'])
    t.match(await cli(`context ${line}`), { code: 0, stdout: /^(?!.*secret-).*https/s }, line)

  await cli(`context set a --cluster-ca ${pinOf(foreign.certificate)} --no-check`)
  t.match(await reached(''), /raft-nginx context set a --cluster-ca FINGERPRINT\n$/)
  await cli(`context set a --cluster-ca ${PIN}`)
  t.equal(await reached(''), 'a secret-a')
  await cli('context remove a')
  t.match(await cli('context show'), { code: 1, stderr: /no context is in use/ })
})

t.test('an empty token file is refused', async t => {
  const { cli } = laptop(t)
  const added = await cli('context add a -e x.example --no-check --token-file /dev/null')
  t.match(added, { code: 2, stderr: 'is empty' })
})

t.test('a command that lacks a token says where it takes one from', async t => {
  const { name } = await speaker(t, (_seen, answer) => answer(401, '{"code":"TOKEN_NEEDED"}'))
  t.match(await laptop(t).cli(`-e ${name} members`), {
    code: 1,
    stderr: /sudo does not pass on.*operators add/,
  })
})

const skip = process.getuid?.() !== 0 && 'needs root'
t.test('sudo -E does not take the file from its user', { skip }, async t => {
  const { cli, HOME } = laptop(t)
  chownSync(HOME, 70_000, 70_000)
  const added = await cli('context add a -e x.example --no-check', { SUDO_UID: '70000' })
  t.match(added, { code: 1, stderr: 'without sudo' })
  t.strictSame(readdirSync(HOME), [])
})

t.test('the file loses no change, and a broken one names its fault', async t => {
  const { cli, file, HOME } = laptop(t)
  await Promise.all(
    [...'abcde'].map(name =>
      cli(`context add ${name} -e ::1,x.example --cluster-ca ${PIN} --no-check`),
    ),
  )
  const { contexts } = JSON.parse((await cli('context list --json')).stdout)
  t.equal(contexts.length, 5)
  t.strictSame(contexts[0].endpoints, ['https://[::1]:8185', 'https://x.example:8185'])
  t.strictSame(readdirSync(dirname(file)), ['contexts.json'])
  await cli('context use a')
  const good = readFileSync(file, 'utf8')
  writeFileSync(file, `\ufeff${good.replaceAll('\n', '\r\n')}`, 'utf16le')
  t.match(await cli('context list'), { code: 0 })
  writeFileSync(file, good.replace(/"current": "\w"/, '"current": "gone"'))
  for (const line of ['context list', 'members'])
    t.match(await cli(line), { code: 1, stderr: /"gone"/ }, line)
  for (const [text, says] of [
    [good.replace('cluster_ca', 'cluster-ca'), /contexts.0: .*cluster-ca/],
    ['{"contexts": [{"token": secret}]}', /^(?!.*secret).*not valid JSON/],
  ] as const) {
    writeFileSync(file, text)
    t.match(await cli('context use b'), { code: 1, stderr: says })
    t.equal(readFileSync(file, 'utf8'), text)
  }
  const plain = await speaker(t, (_seen, answer) => answer(200, MEMBERS))
  t.match(await cli(`-e ${plain.name} members`), { code: 0 })
  chmodSync(file, 0o644)
  t.match(await cli('context list'), { code: 1, stderr: /chmod 600/ })
  const XDG_CONFIG_HOME = join(HOME, 'other')
  mkdirSync(XDG_CONFIG_HOME)
  await cli('context add a -e x.example --no-check', { XDG_CONFIG_HOME })
  t.ok(existsSync(join(XDG_CONFIG_HOME, 'raft-nginx/contexts.json')))
})

t.test('a token goes to another host by plain HTTP only if the endpoint says so', async t => {
  const { cli } = laptop(t)
  t.match(await cli('-e 192.0.2.1:8185 --token s members'), {
    code: 2,
    stderr: /write http:\/\/192/,
  })
  for (const [given, next, token, expected] of [
    ['127.0.0.1:8185', '127.0.0.2:8185', 's', true],
    ['127.0.0.1:8185', '192.0.2.1:8185', null, true],
    ['127.0.0.1:8185', '192.0.2.1:8185', 's', false],
    ['localhost:8100', 'http://gw2.example:8100', 's', false],
    ['unix:/run/agent.sock', '192.0.2.1:8185', 's', false],
    ['localhost:8100', 'https://gw2.example', 's', true],
    ['http://192.0.2.2:8185', '192.0.2.1:8185', 's', true],
    ['https://gw1.example', '127.0.0.1:8185', 's', false],
  ] as const) {
    const allowed = mayCarryToken([parseEndpoint(given, token)], parseEndpoint(next, token))
    t.equal(allowed, expected, `${given} to ${next}`)
  }
  const follower = await speaker(t, ({ line }, answer) =>
    line.startsWith('GET')
      ? answer(200, '{"leader":{"http":"192.0.2.1:8185"}}')
      : answer(421, '{}'),
  )
  t.match(await cli(`-e ${follower.name} --token s --timeout 1 kv set a b`), {
    stderr: /plain HTTP/,
  })
  t.ok(follower.seen.some(({ headers }) => headers['x-raft-forward']))
})
