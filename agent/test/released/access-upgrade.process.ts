// runs: network

/**
 * A cluster of 1.8.0 without tokens takes the changelog's steps for access, in each of their two ways. Then its three voters and
 * its edge are upgraded one by one, under load. No client may be refused, and nothing may be lost.
 */

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { useBuild } from '../../../scripts/lib/builds.ts'
import {
  feedAddress,
  gatewayUrl,
  type NodePlace,
  nodePlace,
  ROOT,
} from '../../../scripts/lib/layout.ts'
import { buildOfCommit, RELEASES } from '../../../scripts/lib/other-builds.ts'
import { poll, until } from '../../../scripts/lib/until.ts'
import { succeed } from '../sites/certificates/sites.ts'
import { longTest } from '../tier.ts'
import {
  CALM,
  startCluster,
  type TestCluster,
  temporaryDirectory,
} from '../whole-cluster/harness.ts'
import { runRelease } from './across/exports.ts'
import { Applications, COUNTER, DATA, MODULE, type Tokens } from './applications.ts'
import { hasRaisedLevel, install } from './install.ts'

const TIMEOUT_MS = 15 * 60_000
const WAIT_MS = 120_000
t.setTimeout(2 * TIMEOUT_MS)

/** As the changelog words them. */
const STEPS = {
  tokens: 'acl add --name app --rule app/=write --rule /fsm/orders/=write',
  anonymous: "acl set anonymous --rule '=write' --no-strict",
  monitor: 'acl add --name prometheus --role monitor',
}
type Way = 'tokens' | 'anonymous'

const released = buildOfCommit(RELEASES['1.8.0'])

/** @returns the secret that the command has printed, if any */
async function takeStep(t: Test, node: NodePlace, step: string): Promise<string> {
  const changelog = readFileSync(join(ROOT, 'CHANGELOG.md'), 'utf8')
  t.ok(changelog.includes(`\`sudo raft-nginx ${step}\``), `the changelog has: ${step}`)
  const printed = await runRelease(released, node, ...step.replaceAll("'", '').split(' '))
  return /^secret +(\S+)/m.exec(printed)?.[1]
}

async function startReleased(t: Test): Promise<{ cluster: TestCluster; edge: NodePlace }> {
  const cluster = await startCluster(t, { peers: 'tls', relay: true }, node => {
    useBuild(node, released)
    return { ...CALM, allow_machines: true, tree: { address: feedAddress(node) } }
  })
  useBuild(nodePlace(cluster.place.directory, cluster.place.shape, 3), released)
  const edge = await cluster.addEdge('node3', { settings: { allow_machines: true } })
  const file = join(temporaryDirectory(t), 'orders.mjs')
  writeFileSync(file, MODULE)
  await runRelease(released, cluster.nodes[0], 'machine', 'deploy', file)
  return { cluster, edge }
}

/** Unless its file decides, a test's agent gets the demo's setting, which 1.8.0 would refuse in the file. */
async function upgrade(cluster: TestCluster, node: NodePlace): Promise<void> {
  const settings = JSON.parse(readFileSync(node.configFile, 'utf8'))
  writeFileSync(node.configFile, JSON.stringify({ ...settings, anonymous_access: false }))
  await install(cluster, node, ROOT)
}

async function upgradeUnderLoad(t: Test, way: Way): Promise<void> {
  const { cluster, edge } = await startReleased(t)
  const gateways = [...cluster.nodes, edge]
  const last = await cluster.leader()
  const [first, second] = cluster.others(last) as [NodePlace, NodePlace]
  const applications = new Applications()
  t.teardown(() => applications.stop())

  const withoutToken = applications.client(first)
  const { index } = await withoutToken.put(COUNTER, '0')
  const { ID: session } = await withoutToken.request('PUT', '/v1/session/create', {
    json: { TTL: '120s', LockDelay: '0' },
  })
  await withoutToken.request('PUT', `/v1/kv/app/held?acquire=${session}`)

  const tokens: Tokens = {
    app: await takeStep(t, first, STEPS[way]),
    monitor: await takeStep(t, first, STEPS.monitor),
  }
  await cluster.settled()
  for (const node of gateways) {
    applications.start(node, tokens, index)
    const holder = applications.client(node, tokens.app)
    applications.repeat(`renewal at ${node.id}`, () =>
      holder.request('PUT', `/v1/session/renew/${session}`),
    )
  }
  const client = applications.client(second, tokens.app)
  const goesOn = async (when: string) => {
    const lagging = applications.lagging()
    await poll(() => lagging().length === 0, WAIT_MS)
    t.strictSame([...lagging(), ...applications.failures.splice(0).slice(0, 10)], [], when)
  }
  const operatorsKeys: string[] = []
  const setKey = async (follower: NodePlace, build: string, ...flags: string[]) => {
    const id = `operator-${operatorsKeys.length}`
    await runRelease(build, follower, 'kv', 'set', DATA + id, id, ...flags)
    operatorsKeys.push(id)
  }
  const lead = async (node: NodePlace) => {
    if ((await cluster.leader()).id !== node.id) await succeed([first], 'leader', 'set', node.id)
  }
  /** What a client sends again if a leader has stopped before its response. */
  const sendRepeatable = async (id: string) => [
    (await client.put(`app/${id}`, id, { idempotencyKey: `key-${id}` })).modifyIndex,
    await client.request('POST', '/fsm/orders/add', { json: { id }, idempotencyKey: id }),
  ]

  await goesOn('before the upgrade')
  await upgrade(cluster, first)
  await lead(last)
  await setKey(first, ROOT)
  await setKey(second, released)
  await goesOn('1.8.0 leads a new follower')
  const ofOldLeader = await sendRepeatable('old')

  await lead(first)
  t.strictSame(await sendRepeatable('old'), ofOldLeader, 'a new leader knows a retry')
  const ofNewLeader = await sendRepeatable('new')
  await t.rejects(
    succeed([first], 'acl', 'add', '--allow', 'deploy:orders'),
    /needs 2\.0\.0 on all/,
  )
  // This command goes to the leader's port itself, where it is no operator's unless both share a host, as they do here.
  await setKey(second, released, ...(tokens.app ? ['--token', tokens.app] : []))
  await goesOn('the new release leads old followers and an old edge')
  await upgrade(cluster, edge)
  await upgrade(cluster, second)
  await lead(first)
  await setKey(second, ROOT)
  await goesOn('the new release leads a new follower and a new edge')

  await lead(last)
  t.strictSame(await sendRepeatable('new'), ofNewLeader, 'an old leader knows a retry')
  await goesOn('1.8.0 leads a new edge')
  await upgrade(cluster, last)
  await until('the feature level rises', () => cluster.nodes.some(hasRaisedLevel), WAIT_MS)
  await goesOn('after the upgrade')
  t.strictSame(await sendRepeatable('old'), ofOldLeader, 'a retry is known at the new level')
  await applications.stopJobs()

  const { written, ordered, watched, increments } = applications
  const keys = [...written, ...operatorsKeys].map(id => DATA + id).sort()
  await cluster.settled()
  await poll(() => [...watched.values()].every(seen => seen.length >= keys.length), WAIT_MS)
  for (const node of gateways) {
    const reader = applications.client(node, tokens.app)
    const { entries } = await reader.list(DATA)
    const ids = await reader.request<string[]>('GET', '/fsm/orders/all?consistent')
    t.strictSame(
      {
        keys: entries.map(({ value }) => DATA + value),
        watched: watched.get(node.id)?.toSorted(),
        orders: ids.sort(),
        counter: (await reader.get(COUNTER))?.value,
        holder: (await reader.get('app/held'))?.session,
      },
      {
        keys,
        watched: keys,
        orders: [...ordered, 'old', 'new'].sort(),
        counter: `${increments}`,
        holder: session,
      },
      `${node.id} has ${keys.length} keys, ${ordered.length} commands and ${increments} increments`,
    )
  }
  await client.request('PUT', `/v1/session/destroy/${session}`)
  t.notOk((await client.get('app/held'))?.session, 'the client can end its old session')
  t.strictSame(applications.failures, [])
  t.notMatch(await succeed([first], 'status'), 'were refused', 'status reports no client')

  for (const node of gateways) {
    const statusOf = async (path: string, request?: RequestInit) =>
      (await fetch(gatewayUrl(node) + path, request)).status
    const statuses = [
      await statusOf(`/v1/kv/${COUNTER}?stale`),
      await statusOf('/v1/kv/app/late', { method: 'PUT', body: 'x' }),
      await statusOf('/fsm/orders/count'),
    ]
    // Consul's routes refuse with 403, as Consul does.
    const wanted = way === 'tokens' ? [403, 403, 401] : [200, 200, 200]
    t.strictSame(statuses, wanted, `without a token at ${node.id}`)
  }
  if (way === 'tokens') {
    const report = await succeed([first], 'status')
    for (const { id } of cluster.nodes)
      t.match(report, new RegExp(`127\\.0\\.0\\.1.*: \\d+ requests? at ${id}; the last was`))
  }
}

t.test('tokens are handed out', { timeout: TIMEOUT_MS }, t => upgradeUnderLoad(t, 'tokens'))
longTest('the store is opened by name', t => upgradeUnderLoad(t, 'anonymous'), {
  timeout: TIMEOUT_MS,
})
