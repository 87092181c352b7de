/** A gateway whose agent is away: real nginx, relays and agents. */

import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { agentPid } from '../../../scripts/lib/agent-server.ts'
import { gatewayUrl, type NodePlace, nodeOf } from '../../../scripts/lib/layout.ts'
import { kill, start, stop } from '../../../scripts/lib/operations.ts'
import { killServer } from '../../../scripts/lib/processes.ts'
import { relayServer, startRelay } from '../../../scripts/lib/relay-server.ts'
import { until } from '../../../scripts/lib/until.ts'
import { longTest } from '../tier.ts'
import type { Answer, Client } from './client.ts'
import { CALM, signalProcess, startCluster, type TestCluster } from './harness.ts'

t.setTimeout(300_000)

function post(client: Client, path: string, body: object, key = randomBytes(8).toString('hex')) {
  const headers = { 'Idempotency-Key': key }
  return client.ask({ method: 'POST', path, body: JSON.stringify(body), headers })
}

function createSession(client: Client): Promise<Answer> {
  const headers = { 'Idempotency-Key': 'session' }
  return client.ask({ method: 'PUT', path: '/v1/session/create', body: '{}', headers })
}

function indexOf({ headers }: Answer): string {
  return String(headers['x-raft-index'])
}

async function watchUntil(node: NodePlace, since: string, wanted: string): Promise<string> {
  const { body } = await fetch(`${gatewayUrl(node)}/v1/watch?prefix=${wanted}&since=${since}`)
  let events = ''
  for await (const chunk of body ?? []) {
    events += Buffer.from(chunk)
    if (events.includes(wanted)) break
  }
  return events
}

async function checkTokens(t: Test, cluster: TestCluster, away: NodePlace): Promise<void> {
  const gateway = cluster.gateway(away)
  const operator = cluster.agent(await cluster.leader())
  const created = await operator.ask({ method: 'POST', path: '/v1/cluster/acl/bootstrap' })
  const headers = { 'X-Consul-Token': JSON.parse(created.body).secret }
  const body = '{"enabled":true}'
  const enabled = await operator.ask({ method: 'PUT', path: '/v1/cluster/acl', body, headers })
  t.equal(enabled.status, 200)
  // The relay may ask a follower, which applies the change later than the leader.
  for (const node of cluster.others(away)) {
    const agent = cluster.agent(node)
    await until(`${node.id} demands tokens`, async () => (await agent.get('/key/a')).status === 401)
  }
  t.equal((await gateway.write({ a: 'without a token' })).status, 401)
  t.equal((await gateway.get('/key/a')).status, 401)
  t.equal((await gateway.ask({ path: '/key/a', headers })).status, 200)
  const reserved = await gateway.ask({ path: '/key/nginx%2Fsite.conf', headers })
  t.match(reserved, { status: 403, body: /RESERVED/ }, "no token gives an operator's rights")
}

t.test('with certificates, all kinds of requests are answered without the agent', async t => {
  const settings = { ...CALM, structure: { enabled: true, prefix: 'nginx/' } }
  const cluster = await startCluster(t, { peers: 'tls', relay: true }, settings)
  const away = await cluster.leader()
  const gateway = cluster.gateway(away)
  const first = indexOf(await post(gateway, '/key', { a: '1' }, 'first'))
  const session = await createSession(gateway)
  const blocked = gateway.get(`/v1/kv/a?raw&index=${first}&wait=20s`)
  await kill(away)

  const second = await post(gateway, '/key', { a: '2' })
  t.equal(second.status, 200, 'a write waits for the next leader')
  t.match(await blocked, { status: 200, body: /^2$/ }, 'a blocking query outlives its agent')
  t.equal((await post(gateway, '/key', { a: '1' }, 'first')).status, 200)
  t.equal((await gateway.get('/key/a?consistent')).body, '{"a":"2"}', 'a write takes effect once')
  t.match(await createSession(gateway), { status: 200, body: session.body }, 'so does a session')
  const headers = { 'X-Raft-Min-Index': indexOf(second) }
  t.equal((await gateway.ask({ path: '/key/a?stale', headers })).body, '{"a":"2"}')

  const events = watchUntil(away, first, 'large')
  const large = 'x'.repeat(500_000)
  t.equal((await gateway.write({ large })).status, 200)
  t.ok((await gateway.get('/v1/kv/large?raw&consistent')).body === large, 'a large value')
  t.match(await events, 'large', 'a watch')
  t.equal((await gateway.ask({ method: 'HEAD', path: '/key/a' })).status, 200)
  t.equal((await gateway.remove('large')).status, 200)
  for (const path of ['/readyz', '/livez', '/status']) {
    t.match(await gateway.get(path), { status: 503, body: /AGENT_DOWN/ }, `${path} is of this host`)
  }
  await checkTokens(t, cluster, away)
})

longTest(
  'a relay that starts without its agent finds a later member, and a new secret',
  async t => {
    const cluster = await startCluster(t, { nodes: 1, peers: 'secret', relay: true }, CALM)
    const founder = nodeOf(cluster.place, 'node0')
    const gateway = cluster.gateway(founder)
    await post(gateway, '/key', { a: '1' })
    const later = await cluster.add('node1', { edge: true })
    await cluster.settled()
    const has = (file: string, text: string) => () => readFileSync(file, 'utf8').includes(text)
    await until('node1 is listed', has(join(founder.dataDirectory, 'members.json'), 'node1'))
    await Promise.all([kill(founder), killServer(relayServer(founder))])
    await startRelay(cluster.place, founder)

    writeFileSync(join(cluster.place.directory, 'peer-secret'), randomBytes(33).toString('base64'))
    signalProcess(agentPid(later), 'SIGHUP')
    await until('node1 has the secret', has(later.agentLog, 'reloaded the credentials'))
    await until('node1 answers', async () => (await gateway.read('a')) === '1')
    const impatient = { path: '/key/a', headers: { Prefer: 'wait=0' } }
    t.equal((await gateway.ask({ ...impatient, method: 'DELETE' })).status, 503, 'nobody leads')
    await kill(later)
    t.match(
      await gateway.ask(impatient),
      { status: 503, body: /AGENT_DOWN/ },
      'all agents are away',
    )
  },
)

longTest('without credentials, /fsm is served through restarts, and each write once', async t => {
  const cluster = await startCluster(t, { machine: 'sql', relay: true }, CALM)
  const node = await cluster.leader()
  const gateway = cluster.gateway(node)
  const execute = (sql: string) => post(gateway, '/fsm/sql/execute', { statements: [sql] })
  const count = () => post(gateway, '/fsm/sql/query?consistent', { sql: 'SELECT count(*) FROM t' })
  await execute('CREATE TABLE t(x INTEGER)')
  const load = { rounds: 0, isStopped: false, failures: [] as Answer[] }
  const client = async () => {
    for (; !load.isStopped; load.rounds++) {
      const answers = [await execute('INSERT INTO t VALUES(1)'), await count()]
      load.failures.push(...answers.filter(({ status }) => status !== 200))
    }
  }
  const goesOn = (from = load.rounds) => until('requests go on', () => load.rounds > from + 20)
  const clients = Promise.all([client(), client()])
  try {
    for (const end of [kill, stop]) {
      await goesOn()
      await end(node)
      await goesOn()
      await start(cluster.place, node)
    }
  } finally {
    load.isStopped = true
    await clients
  }
  t.strictSame(load.failures, [])
  t.strictSame(JSON.parse((await count()).body).rows, [[load.rounds]])
})
