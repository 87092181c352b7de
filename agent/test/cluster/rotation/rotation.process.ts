// tier: long

/** `rotate` on real gateways with relays, compilers, a companion and pebble. The tests are the life of one cluster, in order. */

import { createPrivateKey, X509Certificate } from 'node:crypto'
import { cpSync, existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { compiledLink } from '../../../../scripts/lib/compiler-server.ts'
import {
  agentUrl,
  DEFAULT_SHAPE,
  gatewayUrl,
  type NodePlace,
  placeOf,
} from '../../../../scripts/lib/layout.ts'
import { kill, start } from '../../../../scripts/lib/operations.ts'
import { siteCertificate } from '../../../../scripts/lib/site-certificate.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { STORE_KEY_PATH } from '../../../src/access/key-file/feature.ts'
import { requireConfig, sendAsNode } from '../../../src/cli/local-agent.ts'
import { newCa } from '../../../src/cluster/join/ca.ts'
import { assert } from '../../../src/lib/pure/assert.ts'
import { parsedOrNull } from '../../../src/lib/pure/parsed-or-null.ts'
import { readKeyFile } from '../../../src/platform/key-file.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { ROTATION_PATH, type RotationStatus } from '../../../src/types/rotation.ts'
import { withoutMemory } from '../../nginx-program.ts'
import { HAS_PEBBLE, type Pebble, startPebble } from '../../sites/certificates/pebble.ts'
import { cli, listed, succeed, tlsPort, visit, writeSite } from '../../sites/certificates/sites.ts'
import { startCompanion } from '../../sites/config-sync/companion-process.ts'
import { pace } from '../../tier.ts'
import {
  CALM,
  freeBasePort,
  startCluster,
  type TestCluster,
  temporaryDirectory,
} from '../../whole-cluster/harness.ts'
import { statusesText } from '../../whole-cluster/load.ts'
import { EnrolledHost } from '../join/enrolled-host.ts'
import { CLUSTER, filesIn, writeNodeFolder } from './node-folder.ts'

t.setTimeout(900_000)
const WAIT_MS = 180_000
const skip = HAS_PEBBLE ? withoutMemory() : 'pebble is not installed'
const folder = temporaryDirectory(t)
const firstCa = await newCa(CLUSTER)
for (const at of [0, 1, 2, 3])
  await writeNodeFolder(join(folder, `node${at}`), firstCa, `node${at}`)

const fileOf = ({ id }: NodePlace, name: string) => join(folder, id, name)
const textOf = (node: NodePlace, name: string) => readFileSync(fileOf(node, name), 'utf8')
const newestKey = (node: NodePlace) => readKeyFile(fileOf(node, 'certificates.key'))[0]?.id

function peerTls(name: string): object {
  const { caKey, ...files } = filesIn(join(folder, name))
  return { peer_tls: { ...files, ca_key: caKey } }
}

function settingsOf(node: NodePlace): Record<string, unknown> {
  const tls = `listen 127.0.0.1:${tlsPort(node)} ssl; include snippets/raft-nginx/certificates.conf`
  writeSite(node, `server { ${tls}; return 204; }`)
  return {
    ...CALM,
    ...peerTls(node.id),
    structure: { enabled: true },
    certificates: { files: true },
  }
}

let cluster: TestCluster
let pebble: Pebble
let members: NodePlace[] = []
let first: NodePlace
let stolen: NodePlace
if (!skip) {
  const shape = { nodes: 4, peers: 'tls', relay: true, compiler: 'auto' } as const
  cluster = await startCluster(t, shape, settingsOf)
  members = cluster.nodes.slice(0, 3)
  ;[first, stolen] = [cluster.nodes[0], cluster.nodes[3]] as [NodePlace, NodePlace]
  startCompanion(t, first)
  const release = join(first.prefix, 'raft-structure')
  await until('there is a release', () => existsSync(release), WAIT_MS)
  writeFileSync(join(first.prefix, 'sites/synced.conf'), 'include raft-structure/http.conf;')
  const ports = { port: first.gatewayPort + 30, httpPort: first.gatewayPort, isSlow: false }
  pebble = await startPebble(t, folder, ports)
}

const must = (...args: string[]) => succeed(members, ...args)
const rotate = (...args: string[]) => cli(members, 'rotate', ...args)
const count = (path: string) => pebble.accepted.filter(each => each.path.startsWith(path)).length
const OPTIONS = { skip, timeout: 600_000 }
const test = (name: string, body: (t: Test) => Promise<void>) => t.test(name, OPTIONS, body)

async function status(node: NodePlace): Promise<RotationStatus | null> {
  const answer = await fetch(agentUrl(node) + ROTATION_PATH).catch(() => null)
  return answer?.status === 200 ? ((await answer.json()) as RotationStatus) : null
}

async function importNew(): Promise<void> {
  const { certificate, key, ca } = await siteCertificate(['own.test'])
  writeFileSync(join(folder, 'own.pem'), certificate + ca + key)
  await must('cert', 'import', join(folder, 'own.pem'))
}

/** The encrypted keys in force: those of a new backup. */
async function storedKeys(): Promise<{ keys: string[]; thumbprint: string }> {
  const file = join(folder, `backup-${performance.now()}`)
  await succeed([await cluster.leader()], 'backup', file)
  const { default: Database } = await import('better-sqlite3')
  const database = new Database(file, { readonly: true })
  const cells = database.prepare('SELECT * FROM kv').raw().all()
  database.close()
  const text = cells.flat().map(String).join('\n')
  const thumbprint = /"keyId".*?"thumbprint":"([^"]+)/.exec(text)?.[1] ?? ''
  return { keys: text.match(/(?<="encryptedKey":")[^"]+/g) ?? [], thumbprint }
}

function openedBy(keyFile: string, keys: readonly string[]): number {
  const all = readKeyFile(keyFile)
  return keys.filter(text => all.some(key => parsedOrNull(() => key.decrypt(text)))).length
}

/** Repeats something until it is stopped. @returns stops it, and gives the different results */
function repeating<Result>(t: Test, pauseMs: number, action: () => Promise<Result[]>) {
  let isStopped = false
  const running = (async () => {
    const results = new Set<Result>()
    for (; !isStopped; await sleep(pauseMs)) for (const each of await action()) results.add(each)
    return [...results].sort()
  })()
  const stop = () => {
    isStopped = true
    return running
  }
  t.teardown(stop)
  return stop
}

function visitors(t: Test, pauseMs: number): () => Promise<boolean[]> {
  return repeating(t, pauseMs, () =>
    Promise.all(members.map(node => visit(node, 'shop.test').then(Boolean))),
  )
}

/** A request with a certificate that the first CA has signed for this name. @returns its status; 0: TLS has failed */
async function forger(name: string, path: string, body = ''): Promise<() => Promise<number>> {
  const files = await writeNodeFolder(join(folder, `forged-${name}`), firstCa, name)
  const peers = { kind: 'certificates', ...files } as const
  const send = sendAsNode({ ...requireConfig(stolen.configFile), peers, nodeId: asNodeId(name) })
  assert(send !== null, 'the forged files are valid')
  const raftBind = `127.0.0.1:${first.raftPort}`
  return async () => {
    const request = { method: 'POST', path, signal: AbortSignal.timeout(10_000) }
    const answer = await send({ address: raftBind, raftBind }, request, body).catch(() => null)
    return answer?.status ?? 0
  }
}

function checkFiles(t: Test, before: string): void {
  const ca = new X509Certificate(textOf(first, 'ca.pem'))
  t.not(String(ca), before)
  for (const node of members) {
    t.equal(textOf(node, 'ca.pem'), String(ca), `${node.id} trusts only the new CA`)
    t.ok(new X509Certificate(textOf(node, 'node.pem')).verify(ca.publicKey))
    t.ok(ca.checkPrivateKey(createPrivateKey(textOf(node, 'ca.key'))))
    t.equal(newestKey(node), newestKey(first))
    t.notMatch(readdirSync(join(folder, node.id)).join(), '.next')
  }
}

test('a member that is off holds the rotation, until it is removed', async t => {
  const authority = ['--directory', pebble.directory, '--directory-ca', pebble.caFile]
  await must('cert', 'add', 'shop.test', ...authority, '--agree-tos', ...pebble.binding)
  await importNew()
  await must('kv', 'set', 'nginx/certs/pushed.key', `# pushed\n${textOf(stolen, 'node.key')}`)
  await until('it has the key file', () => existsSync(fileOf(stolen, 'certificates.key')))
  await kill(stolen)
  const { stdout } = await rotate('--preview')
  t.match(stdout, /would replace the CA.*would leave certificate own.test.*"certs\/pushed.key"/s)
  t.equal((await status(first))?.state, 'none')
  t.match(await rotate('--within', '4'), {
    code: 3,
    stdout: /waiting for member node3: it does not answer .*raft-nginx remove node3/,
  })
  const stuck = /rotation of secrets .* ca-keys, and waits for member node3/
  t.match(await must('status'), stuck)
  const onPage = async () => (await fetch(`${agentUrl(first)}/v1/fleet`)).text()
  await until('the page has it', async () => stuck.test(await onPage()), WAIT_MS)
  t.match(await cli(members, 'members', 'add', 'node8', '127.0.0.1:9'), {
    code: 1,
    stderr: 'while the CA is being replaced',
  })
  t.match(await rotate('cancel'), { code: 0 })
  t.match(await rotate('status'), { code: 3, stdout: 'not yet replaced the CA' })
  await must('members', 'remove', stolen.id)
  t.match(await must('status'), /problem: A removed voter .*: node3\.\n.*raft-nginx rotate/)
})

test('everything is replaced while no request fails, and the removed host learns nothing', async t => {
  const thefts = [
    await forger('node1', STORE_KEY_PATH),
    await forger('node9', '/join', '{"id":"node9","addr":"127.0.0.1:9"}'),
  ]
  const steal = () => Promise.all(thefts.map(theft => theft()))
  t.match(await steal(), [403, /^4/], 'TLS alone accepts them')
  const oldKeyFile = fileOf(stolen, 'certificates.key')
  const before = await storedKeys()
  const nodeKey = textOf(first, 'node.key')
  const served = await listed(members, 'shop.test')
  t.equal(openedBy(oldKeyFile, before.keys), 3)
  const leader = await cluster.leader()
  const followers = members.filter(node => node !== leader)
  const load = cluster.load({
    urls: followers.slice(0, 1).map(gatewayUrl),
    writersPerUrl: 1,
    prefix: 'a',
    pace,
  })
  const stopVisitors = visitors(t, 150)
  const stopThief = repeating(t, 400, steal)
  const ran = await rotate('--within', '60')
  await cluster.grows(load, 20)
  await load.stop()
  t.match(ran, { code: 3, stdout: /: ended\n/ }, ran.stdout + ran.stderr)
  t.match(ran.stdout, /left: certificate own.test.*pushed.key.*Save certificates.key.*1 replaced/s)
  t.strictSame([...load.statuses.keys()], [200], statusesText(load))
  t.strictSame(await stopVisitors(), [true], 'no handshake has failed')
  t.notOk((await stopThief()).includes(200), 'the old CA has opened nothing')
  t.strictSame(await steal(), [0, 0])
  checkFiles(t, String(firstCa.certificate))
  t.notMatch(await must('status'), /removed voter may|rotation/)
  t.not(textOf(first, 'node.key'), nodeKey)
  const after = await storedKeys()
  t.equal(openedBy(oldKeyFile, after.keys), 0, 'the old key file opens nothing')
  t.equal(openedBy(fileOf(first, 'certificates.key'), before.keys), 3, 'old backups still open')
  t.not(after.thumbprint, before.thumbprint)
  t.equal(count('/rollover-account-key'), 1)
  const serial = (await listed(members, 'shop.test'))?.serial
  t.not(serial, served?.serial)
  const pushed = join(first.prefix, 'raft-structure/certs/shop.test.pem')
  t.equal(new X509Certificate(readFileSync(pushed)).serialNumber, serial)
  for (const node of members) {
    t.equal((await visit(node, 'shop.test'))?.serial, serial)
    const pairs = readFileSync(join(compiledLink(node), 'certificate-store/pairs.json'), 'utf8')
    const { chain } = JSON.parse(pairs).find(({ name }: { name: string }) => name === 'shop.test')
    t.equal(new X509Certificate(chain).serialNumber, serial)
  }
})

test('the status is 0 once the operator has done the rest', async t => {
  t.equal(count('/revoke-cert'), 0)
  t.match(await rotate('revoke'), { code: 3, stdout: /: ended\n/ })
  t.equal(count('/revoke-cert'), 1)
  await must('cert', 'import', join(folder, 'own.pem'))
  t.match(await rotate('status'), { code: 3, stdout: 'left: certificate own.test' }, 'the same key')
  await importNew()
  await must('kv', 'remove', 'nginx/certs/pushed.key')
  t.match(await rotate('status'), { code: 0 })
  await must('cert', 'remove', 'own.test', '--force')
})

test('the relay of a gateway has the new certificate too', async t => {
  const leader = await cluster.leader()
  const follower = members.find(node => node !== leader) as NodePlace
  await kill(follower)
  t.equal((await cluster.gateway(follower).write({ relayed: '1' })).status, 200)
  await start(cluster.place, follower)
})

test('the leader is killed in each step', async t => {
  const before = await storedKeys()
  const ca = textOf(first, 'ca.pem')
  cpSync(fileOf(first, 'certificates.key'), join(folder, 'second.key'))
  const stopVisitors = visitors(t, 400)
  const command = rotate('--revoke', '--within', '300')
  const killedIn = new Set<string>()
  const stepOf = (node: NodePlace) =>
    readFileSync(node.agentLog, 'utf8').match(/"time":\d+.*rotation of secrets: [\w-]+/g) ?? []
  const logged = () => members.flatMap(node => stepOf(node).map(line => ({ node, line })))
  const known = new Set(logged().map(({ line }) => line))
  let hasEnded = false
  void command.then(() => {
    hasEnded = true
  })
  for (; !hasEnded; await sleep(80)) {
    const found = logged().find(({ line }) => !known.has(line))
    if (found === undefined) continue
    known.add(found.line)
    const step = found.line.split(' ').at(-1) ?? ''
    if (killedIn.has(step) || step === 'ended') continue
    killedIn.add(step)
    await kill(found.node)
    await start(cluster.place, found.node)
  }
  const ran = await command
  t.match(ran, { code: 0, stdout: /: ended\n/ }, ran.stdout + ran.stderr)
  t.ok(killedIn.size >= 8, [...killedIn].join(' '))
  t.strictSame(await stopVisitors(), [true], 'no handshake has failed')
  checkFiles(t, ca)
  const after = await storedKeys()
  t.equal(openedBy(join(folder, 'second.key'), after.keys), 0)
  t.not(after.thumbprint, before.thumbprint)
  t.ok(count('/revoke-cert') >= 2)
})

test('after the last certificate is removed, the next one gets other keys', async t => {
  const before = await storedKeys()
  const keyFile = textOf(first, 'certificates.key')
  const { since } = (await status(first)) ?? {}
  t.match(await cli(members, 'cert', 'remove', 'shop.test', '--force'), {
    code: 0,
    stderr: 'Save that file',
  })
  await must('cert', 'add', 'shop.test', '--directory', pebble.directory)
  const hasEnded = async () => {
    const now = await status(first)
    return now?.state === 'ended' && now.since !== since
  }
  await until('a new rotation has ended', hasEnded, WAIT_MS)
  const after = await storedKeys()
  writeFileSync(join(folder, 'third.key'), keyFile, { mode: 0o600 })
  t.equal(openedBy(join(folder, 'third.key'), after.keys), 0)
  t.not(after.thumbprint, before.thumbprint)
})

test('admin tokens are left to the operator', async t => {
  await must('cert', 'remove', 'shop.test', '--force')
  await must('acl', 'add', '--name', 'ops', '--role', 'admin')
  t.match((await rotate('--preview', '--restart')).stdout, 'would leave admin token "ops"')
  t.notMatch((await rotate('--preview', '--restart', '--confirm', 'tokens')).stdout, 'would leave')
})

t.test('the CA of hosts that have joined, with another state machine', async t => {
  const shape = { ...DEFAULT_SHAPE, nodes: 3 }
  const { nodes } = placeOf('/', { ...shape, basePort: await freeBasePort(shape) })
  const hostAt = (at: number) => new EnrolledHost(t, `127.0.0.1:${nodes[at]?.httpPort}`)
  const voter = hostAt(0)
  const replica = hostAt(1)
  const late = hostAt(2)
  await voter.setUp('init', '--name', 'prod', '--machine', 'sql', '--secure')
  voter.start()
  await voter.settled()
  const invite = async (): Promise<string> => {
    const options = ['--replica', '--config', voter.places.config, '--json']
    return JSON.parse((await voter.ask('join-token', ...options)).stdout).token
  }
  const joinAs = (host: EnrolledHost, token: string) =>
    host.setUp('join', voter.address, '--replica', '--token', token)
  t.match(await joinAs(replica, await invite()), { code: 0 })
  replica.start()
  await replica.settled()
  const oldToken = await invite()
  const before = replica.certificate
  t.match(await voter.ask('rotate', 'sites'), {
    code: 1,
    stderr: 'no secrets of these kinds: sites',
  })
  const { code, stdout } = await voter.ask('rotate', '--json')
  const ended = { state: 'ended', parts: [{ name: 'ca', isReplaced: true }] }
  t.match([code, JSON.parse(stdout)], [0, ended])
  t.notOk(replica.certificate.publicKey.equals(before.publicKey))
  t.equal(replica.certificate.subjectAltName, before.subjectAltName, 'the same names and role')
  t.notOk(existsSync(replica.tls('ca.key')))
  t.match(await joinAs(late, oldToken), { code: 1, stderr: 'join token' })
  t.match(await joinAs(late, await invite()), { code: 0 })
  await replica.stop()
  for (const host of [replica, late]) host.start()
  for (const host of [replica, late]) await host.settled()
})
