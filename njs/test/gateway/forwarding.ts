/** With an agent that forwards writes, nginx sends none to another host itself: they would be unencrypted. */

import type { Test } from 'tap'
import { answerNotLeader, type Behaviour, closeUnanswered } from './mock-agent.ts'
import { leaderStatus, type MockCluster, startMockCluster } from './mock-cluster.ts'
import { type RawAnswer, request, send } from './raw-client.ts'

const BODY = '{"k":"v"}'

async function startForwardingCluster(t: Test, ...args: string[]): Promise<MockCluster> {
  const cluster = await startMockCluster(t, ...args)
  cluster.localAgent.status = { ...cluster.localAgent.status, relay: true }
  return cluster
}

/** Socket on which each request was received, and its X-Raft-To header. */
function routesOf({ localAgent }: MockCluster) {
  return localAgent.requests.map(({ via, headers }) => [via, headers['x-raft-to']])
}

function post(cluster: MockCluster, headers: readonly string[] = []): Promise<RawAnswer> {
  const length = `Content-Length: ${BODY.length}`
  return send(cluster.port, request('POST', '/key', length, ...headers) + BODY)
}

export function forwarding(t: Test): void {
  t.test('a write for another host goes only to the agent on the same host', async t => {
    const cluster = await startForwardingCluster(t)
    t.equal((await post(cluster, ['X-Raft-To: node2', 'X-Raft-Hop: 0'])).body, 'applied\n')
    const chunked = `${BODY.length.toString(16)}\r\n${BODY}\r\n0\r\n\r\n`
    const unsaid = request('POST', '/key', 'Transfer-Encoding: chunked') + chunked
    t.equal((await send(cluster.port, unsaid)).status, 200, 'a chunked body')
    t.strictSame(routesOf(cluster), [
      ['relay', 'node1'],
      ['relay', 'node1'],
    ])
    for (const { headers, body } of cluster.localAgent.requests) {
      t.match(headers, { 'x-raft-hop': /^1$/, 'content-length': `${BODY.length}` })
      t.equal(body.toString(), BODY)
    }
    t.equal(cluster.requestCount(), 2)
    t.strictSame(cluster.nginx.loggedErrors(), [])
  })

  t.test(
    'a leader that joined after the rendering is reached too, and one on the same host directly',
    async t => {
      const cluster = await startForwardingCluster(t)
      const leader = { ...leaderStatus(cluster.agent2), id: 'joined' }
      cluster.localAgent.status = { ...cluster.localAgent.status, leader }
      t.equal((await post(cluster)).status, 200)
      t.strictSame(routesOf(cluster), [['relay', 'joined']])
      const local = await startForwardingCluster(t)
      local.setLeader(local.localAgent)
      t.equal((await post(local, ['X-Raft-To: node2'])).status, 200)
      t.strictSame(routesOf(local), [['socket', undefined]])
    },
  )

  t.test(
    'after a 421 nginx asks again and forwards three times more, then answers 503',
    async t => {
      const cluster = await startForwardingCluster(t, '--agent-wait', '300')
      const moves: Behaviour = (arrival, response) => {
        cluster.setLeader(cluster.agent2)
        if (arrival.headers['x-raft-to'] === 'node1') answerNotLeader(arrival, response)
        else response.end('applied\n')
      }
      cluster.localAgent.behaviour = moves
      t.equal((await post(cluster)).status, 200)
      t.strictSame(routesOf(cluster), [
        ['relay', 'node1'],
        ['relay', 'node2'],
      ])
      cluster.localAgent.behaviour = answerNotLeader
      t.equal((await post(cluster)).status, 503)
      t.equal(cluster.localAgent.requests.length, 6)
    },
  )

  t.test(
    'without an answer the result is reported as unknown, and the write was sent once',
    async t => {
      const cluster = await startForwardingCluster(t)
      cluster.localAgent.behaviour = closeUnanswered
      const answer = await post(cluster)
      t.equal(answer.status, 504)
      t.match(answer.body, 'COMMIT_UNKNOWN')
      t.equal(cluster.requestCount(), 1)
    },
  )

  t.test('redirect mode redirects clients as usual', async t => {
    const cluster = await startForwardingCluster(t, '--write-mode', 'redirect')
    t.equal((await post(cluster)).status, 307)
    t.equal(cluster.requestCount(), 0)
  })
}
