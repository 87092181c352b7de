/** What the store's features do while the site manager is away. */

import { once, setMaxListeners } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import t, { type Test } from 'tap'
import { KEY_FILE, STORE_KEY_PATH } from '../../../src/access/key-file/feature.ts'
import { TOKENS } from '../../../src/access/tokens/feature.ts'
import { encryptCredentials } from '../../../src/backup/schedule/stored.ts'
import { EDGES } from '../../../src/cluster/edges/feature.ts'
import type { AdmissionRequest } from '../../../src/cluster/join/messages.ts'
import { TokenKeeper } from '../../../src/cluster/join/token-keeper.ts'
import { sitesOf } from '../../../src/cluster/rotation/member.ts'
import { rotationForRequest } from '../../../src/cluster/rotation/plan.ts'
import { Rotator } from '../../../src/cluster/rotation/rotator.ts'
import { takeStep } from '../../../src/cluster/rotation/steps.ts'
import { publicKeyText } from '../../../src/lib/os/key-pairs.ts'
import { mountFeatures } from '../../../src/main/features.ts'
import { keyFileOffersOf } from '../../../src/main/store-features.ts'
import { readKeyFile, StoreKey } from '../../../src/platform/key-file.ts'
import { commit } from '../../../src/platform/records.ts'
import { createTreeKey } from '../../../src/server/edges/roster/keys.ts'
import { EDGES_PER_ENTRY_MAX } from '../../../src/server/edges/roster/registry.ts'
import { startHttp } from '../../../src/server/http/server.ts'
import { newSecrets } from '../../../src/sites/certificates/replacing.ts'
import { put } from '../../../src/sites/certificates/store.ts'
import { recordsOfKind } from '../../../src/sites/changes/store/storage.ts'
import { IMPORT } from '../../../src/sites/changes/store/stored-import.ts'
import { realAgent } from '../../server/http/real-agent.ts'
import { ABSENT_SITE_MANAGER } from './absent-site-manager.ts'

const AWAY = /the site manager is not available on this node/

function senderTo(base: string) {
  return async (method: string, path: string, body?: object) => {
    const headers = { 'Content-Type': 'application/json' }
    const response = await fetch(base + path, {
      method,
      headers,
      body: body ? JSON.stringify(body) : null,
    })
    return { status: response.status, text: await response.text() }
  }
}

/** One node with two servers: `whole` has all features, and `alone` those of the store without a site manager. */
async function setUp(t: Test) {
  const { core, base } = await realAgent(t)
  const stopping = new AbortController()
  setMaxListeners(0, stopping.signal)
  const agent = { ...core, siteManager: ABSENT_SITE_MANAGER, stopping: stopping.signal }
  const tokens = TOKENS.start(agent)
  const edges = EDGES.start(agent)
  const http = await startHttp({
    ...mountFeatures({ tokens, edges, keyFile: KEY_FILE.start(agent) }),
    node: agent.node,
    changeFeed: agent.engine.kind === 'keys' ? agent.engine.changes : null,
    server: { listen: '127.0.0.1:0', socket: null, socketMode: 0o660 },
    limits: { closeGraceMs: 100, closeDrainMs: 0 },
    version: agent.version,
    log: agent.logger,
  })
  t.teardown(() => {
    stopping.abort()
    return http.close()
  })
  const alone = senderTo(`http://127.0.0.1:${http.port}`)
  return { agent, tokens, edges, http, whole: senderTo(base), alone }
}

function edge(name: string, labels?: object): object {
  return { name, key: publicKeyText(createTreeKey()), ...(labels && { labels }) }
}

await t.test('the store and the site manager ask for a key at once, and none is lost', async t => {
  const { agent } = await setUp(t)
  const { keyFile } = agent.config.certificates
  const offers = keyFileOffersOf(agent)
  const added = new StoreKey()
  const [line, credentials] = await Promise.all([
    offers.ownKey(),
    encryptCredentials({ accessKeyId: 'a', secretAccessKey: 'b' }, keyFile),
    offers.addKey(added.line()),
  ])
  const { id } = new StoreKey(line)
  t.equal(credentials?.keyId, id)
  t.same(
    readKeyFile(keyFile).map(key => key.id),
    [added.id, id],
  )
})

await t.test('a member gets the key that it names, or the key in use', async t => {
  const { agent, http, alone } = await setUp(t)
  const peerPort = createServer(socket => http.acceptPeer(socket, agent.identity.nodeId))
  await once(peerPort.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => void peerPort.close())
  const asMember = senderTo(`http://127.0.0.1:${(peerPort.address() as AddressInfo).port}`)
  const inUse = new StoreKey()
  const newer = new StoreKey()
  for (const key of [inUse, newer]) await keyFileOffersOf(agent).addKey(key.line())
  await commit(agent.node, [put('secrets', '', newSecrets(inUse))])

  const withKey = (key: StoreKey) => ({ status: 200, text: JSON.stringify(key.line()) })
  t.match(await asMember('POST', STORE_KEY_PATH, { id: newer.id }), withKey(newer))
  t.match(await asMember('POST', STORE_KEY_PATH), withKey(inUse))
  t.match(await asMember('POST', STORE_KEY_PATH, { id: 'unknown' }), {
    status: 409,
    text: 'CERTIFICATE_REFUSED',
  })
  t.match(await alone('POST', STORE_KEY_PATH), { status: 403, text: 'NOT_A_MEMBER' })
})

await t.test('only scopes that name a kind of rule need the site manager', async t => {
  const { whole, alone } = await setUp(t)
  const cases = [
    [[], 200, 200],
    [['site:Shop.example', 'cert:*.example.org', 'ban:fail2ban.*'], 200, 200],
    [['site:a/b'], 400, 400],
    [['site:shop.example', 'pool:shop'], 503, 200],
    [['pond:shop'], 503, 400],
  ] as const
  for (const [allow, withoutSiteManager, withSiteManager] of cases) {
    const request = ['POST', '/v1/cluster/acl/tokens', { allow }] as const
    t.equal(
      (await alone(...request)).status,
      withoutSiteManager,
      `${allow} without the site manager`,
    )
    t.equal((await whole(...request)).status, withSiteManager, `${allow} with it`)
  }
})

await t.test('only edges that get or lose labels need the site manager', async t => {
  const { agent, whole, alone } = await setUp(t)
  const eu = { region: 'eu' }
  const add = (...edges: object[]) => alone('POST', '/v1/edges', { edges })
  const listed = async () =>
    JSON.parse((await alone('GET', '/v1/edges')).text).edges.map(
      ({ name, labels }: { name: string; labels: object }) => [name, labels],
    )
  t.match(await whole('POST', '/v1/edges', { edges: [edge('old', eu)] }), { status: 200 })
  t.match(await add(edge('plain')), { status: 200 })
  t.strictSame(await listed(), [
    ['old', eu],
    ['plain', {}],
  ])
  t.match(await alone('DELETE', '/v1/edges/plain'), { status: 200 })
  t.match((await whole('GET', '/v1/changes')).text, /removed edge plain.*added edge plain/s)

  const refused = { status: 503, text: AWAY }
  const batch = Array.from({ length: EDGES_PER_ENTRY_MAX }, (_, at) => edge(`edge${at}`))
  t.match(await add(edge('new', eu)), refused)
  t.match(await add(...batch, edge('last', eu)), refused, 'labels in a later log entry')
  t.match(await alone('DELETE', '/v1/edges/old'), refused)
  await commit(agent.node, [recordsOfKind('gateway').set('former', { labels: eu })])
  t.match(await add(edge('former')), refused, 'the labels of an earlier holder of the name')
  t.strictSame(await listed(), [['old', eu]], 'nothing is half done')

  await commit(agent.node, [IMPORT.set('', { id: 'x', parts: 2 })])
  t.match(await add(edge('plain')), refused, 'labels may be in the parts of an import')
})

await t.test('a host with labels is not added without them', async t => {
  const { agent, edges } = await setUp(t)
  const keeper = new TokenKeeper({ ...agent, edges: edges.registry })
  const token = { hash: 'a'.repeat(32), role: 'replica', expires: Date.now() + 60_000 } as const
  const origin = { author: { kind: 'cluster' } } as const
  await keeper.record({ ...token, uses: 1, revoked: false }, agent.identity.nodeId, origin)
  const request: AdmissionRequest = {
    token,
    step: 'join',
    names: ['gw2'],
    raftBind: '127.0.0.1:1',
    voter: false,
    key: 'k'.repeat(22),
  }
  const count = () => agent.node.status().members.length

  await t.rejects(keeper.admit({ ...request, labels: { region: 'eu' } }), AWAY)
  t.equal(count(), 1)
  t.equal(await keeper.admit(request), 'gw2')
  t.equal(count(), 2)
})

await t.test('a rotation waits for the site manager, and says so', async t => {
  const { agent, tokens } = await setUp(t)
  const rotation = { id: 'r', since: 0, index: 0, members: ['node0'] }
  const leader = {
    ...agent,
    sites: sitesOf(agent),
    rotationStart: () => rotation,
    askMembers: async () => [],
    settle: async () => {},
  }
  const parts = ['key-file', 'account', 'sites'] as const
  const begun = rotationForRequest(null, { parts: [...parts] }, { ...rotation, possible: parts })
  t.match(await takeStep(leader, begun), { next: { step: 'key-share', keyId: String } })
  for (const step of ['key-switch', 'account', 'sites', 'issue'] as const)
    await t.rejects(takeStep(leader, { ...begun, step }), AWAY, step)

  const status = await new Rotator(agent, tokens).startOrResume({ parts: ['sites'] }, true)
  t.match(status, { state: 'running', left: [{ why: AWAY }] })
})
