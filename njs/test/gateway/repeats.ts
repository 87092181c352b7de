/** Which requests nginx and the relay send a second time, and which they never do. */

import type { Test } from 'tap'
import { MISDIRECTED } from '../../../agent/src/lib/os/sockets.ts'
import { until } from '../../../scripts/lib/until.ts'
import { answerApplied, answerNotLeader, type Behaviour, closeUnanswered } from './mock-agent.ts'
import { type MockCluster, startMockCluster, startRelayOf } from './mock-cluster.ts'
import { type RawAnswer, request, send } from './raw-client.ts'

const KEY = 'Idempotency-Key: one'
/** `AT_ONCE_SECONDS` of machine-read.ts. */
const NEXT_UPSTREAM_MS = 250

/** The last behaviour stays. */
function inTurn(...behaviours: Behaviour[]): Behaviour {
  return (...args) => (behaviours.length > 1 ? behaviours.shift() : behaviours[0])?.(...args)
}

const answerOverloaded: Behaviour = (_, response) => response.writeHead(503).end('overloaded')
const answerStopping: Behaviour = (_, response) => response.socket?.end(MISDIRECTED)

/** As an agent whose memory a query uses up. */
const closeLater: Behaviour = (...args) => void setTimeout(closeUnanswered, 400, ...args)

function post({ port }: MockCluster, target: string, ...headers: string[]): Promise<RawAnswer> {
  return send(port, `${request('POST', target, 'Content-Length: 2', ...headers)}{}`)
}

async function checkWrites(t: Test, cluster: MockCluster): Promise<void> {
  const outcome = async (behaviour: Behaviour, ...headers: string[]) => {
    cluster.agent1.behaviour = behaviour
    const before = cluster.requestCount()
    const { status } = await post(cluster, '/key', ...headers)
    return { status, sent: cluster.requestCount() - before }
  }
  t.same(await outcome(inTurn(closeUnanswered, answerApplied)), { status: 504, sent: 1 })
  t.same(await outcome(inTurn(closeUnanswered, answerApplied), KEY), { status: 200, sent: 2 })
  const marks = cluster.agent1.requests.slice(-2).map(({ headers }) => headers['x-raft-repeated'])
  t.strictSame(marks, [undefined, '1'], 'the agent learns that an attempt was lost')
  t.same(await outcome(inTurn(answerStopping, answerApplied)), { status: 200, sent: 2 })
  t.equal((await outcome(answerOverloaded, KEY)).status, 503)
  for (const refusal of [answerOverloaded, answerNotLeader]) {
    const { status } = await outcome(inTurn(closeUnanswered, refusal), KEY, 'Prefer: wait=1')
    t.equal(status, 504, 'a write that may have been applied is never reported as not applied')
  }
}

export function repeats(t: Test): void {
  t.test('a write is repeated if it was refused or has an Idempotency-Key', async t => {
    await checkWrites(t, await startMockCluster(t))
  })

  t.test("a route's X-Accel-Redirect leads to the path that it names", async t => {
    const cluster = await startMockCluster(t)
    const { localAgent, agent1, port } = cluster
    const headers = { 'X-Accel-Redirect': '/fsm/m/a%20file?n=1', 'X-Raft-Index': '7' }
    const redirect: Behaviour = (_, response) => response.writeHead(200, headers).end()
    agent1.behaviour = redirect
    for (const [ask, first] of [
      [() => send(port, request('GET', '/fsm/m/download', KEY)), [redirect]],
      [() => post(cluster, '/fsm/m/download', KEY), []],
    ] as const) {
      for (const [second, status] of [
        [answerApplied, 200],
        [closeUnanswered, 504],
      ] as const) {
        localAgent.behaviour = inTurn(...first, second)
        const before = cluster.requestCount()
        t.equal((await ask()).status, status)
        t.equal(cluster.requestCount() - before, 2)
        t.hasStrict(localAgent.requests.at(-1), {
          method: 'GET',
          target: '/fsm/m/a%20file?n=1',
          headers: {
            'x-raft-repeated': '1',
            'x-raft-min-index': '7',
            'idempotency-key': undefined,
          },
        })
      }
    }
  })

  t.test('the same holds through the relay', async t => {
    const cluster = await startMockCluster(t)
    await startRelayOf(t, cluster)
    await cluster.localAgent.stop()
    await checkWrites(t, cluster)
    const hops = cluster.agent1.requests.map(({ headers }) => headers['x-raft-hop'])
    t.strictSame([...new Set(hops)], ['1'])
  })

  t.test('the relay finds a leader that it does not know, and leaves one that hangs', async t => {
    const cluster = await startMockCluster(t)
    const { localAgent, agent1, agent2 } = cluster
    await startRelayOf(t, cluster, [agent2])
    await localAgent.stop()
    agent1.behaviour = () => {
      agent1.hangs = true
      cluster.setLeader(agent2)
    }
    t.equal((await post(cluster, '/key', KEY)).status, 200)
    t.strictSame([agent1.requests.length, agent2.requests.length], [1, 1])
  })

  t.test('a read that a stopping agent refuses is repeated as it was', async t => {
    const cluster = await startMockCluster(t)
    const { localAgent, port } = cluster
    const index = 'X-Raft-Min-Index: 7'
    for (const target of ['/key/a%2Fb', '/v1/kv/a?index=1', '/v1/watch?prefix=a']) {
      localAgent.behaviour = inTurn(answerStopping, closeUnanswered, answerApplied)
      t.equal((await send(port, request('GET', target, index))).status, 200, target)
      t.hasStrict(localAgent.requests.at(-1), { target, headers: { 'x-raft-min-index': '7' } })
    }
    localAgent.behaviour = inTurn(answerStopping, answerApplied)
    t.equal((await post(cluster, '/fsm/sql/query')).status, 200)
    t.hasStrict(localAgent.requests.at(-1), { method: 'POST', body: Buffer.from('{}') })
    localAgent.behaviour = answerStopping
    for (const target of ['/key/a', '/readyz']) {
      t.match(await send(port, request('GET', target)), { status: 503, body: /AGENT_DOWN/ })
    }
  })

  t.test('a read that may have ended an agent does not go on to all the others', async t => {
    const cluster = await startMockCluster(t, '--agent-wait', '2000')
    const { localAgent, agent1, agent2, port } = cluster
    const outcome = async (line: string, local: Behaviour[], remote: Behaviour[]) => {
      localAgent.behaviour = inTurn(...local)
      agent1.behaviour = inTurn(...remote)
      agent2.behaviour = agent1.behaviour
      const before = cluster.requestCount()
      const [method = '', target = ''] = line.split(' ')
      const asked = method === 'POST' ? post(cluster, target) : send(port, request(method, target))
      return `${(await asked).status} after ${cluster.requestCount() - before}`
    }
    /** After a stall of the host, nginx rightly takes a quick failure for a slow one. Such a read is sent again. */
    const check = async (line: string, local: Behaviour[], remote: Behaviour[], wanted: string) => {
      const found = await until(`${line} gets ${wanted}, or is quick`, async () => {
        const start = performance.now()
        const found = await outcome(line, local, remote)
        const isSlow = performance.now() - start >= NEXT_UPSTREAM_MS
        return isSlow && found !== wanted && found === '500 after 1' ? null : found
      })
      t.equal(found, wanted, line)
    }
    const applies = [answerApplied]
    const closes = [closeUnanswered]
    const lostOnce = [closeUnanswered, answerApplied]
    const read = 'GET /fsm/own/a'
    await check(read, lostOnce, applies, '200 after 2')
    await check(read, closes, applies, '500 after 2')
    await check(read, [closeLater], applies, '500 after 1')
    await startRelayOf(t, cluster)
    for (const line of [read, 'HEAD /fsm/own/', 'POST /fsm/own/query', 'GET /fsm/sql2/a']) {
      await check(line, closes, applies, '200 after 2')
      await check(line, closes, closes, '500 after 2')
      await check(line, [closeLater], applies, '500 after 1')
      await check(line, [answerStopping, answerStopping, answerApplied], applies, '200 after 3')
    }
    for (const line of ['GET /key/a', 'POST /fsm/sql/query', 'GET /fsm/level-kv/keys']) {
      t.equal(await outcome(line, [closeLater], lostOnce), '200 after 3', line)
    }
    const markOf = ({ requests }: typeof agent1) => requests.at(-1)?.headers['x-raft-repeated']
    await check(read, closes, applies, '200 after 2')
    t.equal(markOf(agent1), '1', 'a repeated read may have run')
    await check(read, [answerStopping, answerApplied], applies, '200 after 2')
    t.equal(markOf(localAgent), undefined, 'a refused one has not')
    await localAgent.stop()
    t.equal(await outcome(read, applies, applies), '200 after 1', 'the agent is down')
    t.equal(markOf(agent1), undefined, 'nor one that has reached no agent')
    t.equal(await outcome('POST /fsm/own/query', applies, applies), '200 after 1')
    t.hasStrict(agent1.requests.at(-1), { method: 'POST', body: Buffer.from('{}') })
    t.equal(await outcome(read, applies, closes), '500 after 1')
    await Promise.all([agent1.stop(), agent2.stop()])
    const impatient = request('GET', '/fsm/own/a', 'Prefer: wait=0')
    t.match(await send(port, impatient), { status: 503, body: /AGENT_DOWN/ }, 'no agent had it')
    t.strictSame(cluster.nginx.loggedErrors(), [])
  })

  t.test('with Prefer: wait=0 nginx does not wait for its agent', async t => {
    // Longer than `send` waits.
    const cluster = await startMockCluster(t, '--agent-wait', '60000')
    await cluster.localAgent.stop()
    for (const method of ['GET', 'DELETE']) {
      const impatient = request(method, '/key/a', 'Prefer: respond-async, wait=0')
      t.equal((await send(cluster.port, impatient)).status, 503, method)
    }
  })
}
