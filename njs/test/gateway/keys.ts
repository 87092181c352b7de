/** Which request targets nginx forwards, byte for byte, and which it refuses, for reads and writes. */

import type { Test } from 'tap'
import { type MockCluster, startMockCluster } from './mock-cluster.ts'
import { latin1, request, send } from './raw-client.ts'

/** Targets that must arrive at the agent unchanged. */
const FORWARDED = [
  '/key/a',
  '/key/a%2Fb',
  '/key/a%2fb',
  '/key/a%252Fb',
  '/key/a%25b',
  '/key/a+b',
  '/key/a%20b',
  '/key/a;b',
  '/key/a%3Fb',
  '/key/a%23b',
  '/key/a?b=c/..',
  '/key/a?stale',
  '/key/%E2%82%AC',
  '/key/%FF%FE',
  '/key/a%0d%0aX:1',
  '/key/...',
  '/key/.a',
  "/key/~!$&'()*+,;=:@-._",
  '/v1/kv/a/',
  '/v1/kv/a//b',
  '/v1/kv/?recurse',
  '/v1/kv/a%2Fb?index=7&wait=5s',
  '/v1/txn',
  '/v1/session/list',
  '/v1/status/leader',
  '/v1/agent/self',
  '/v1/catalog/services',
  '/v1/kv/a?keys&separator=/',
]

const REFUSED: ReadonlyArray<readonly [target: string, status: number]> = [
  ['/key/a/b', 400],
  ['/key//a', 400],
  ['/key/', 400],
  [Buffer.from('/key/€').toString('latin1'), 400],
  ['/key/\xff', 400],
  ['/key/a"b', 400],
  ['/key/a\\b', 400],
  ['/key/a#b', 400],
  ['/key/a b', 400],
  ['/key/a%00b', 400],
  ['/key/a%', 400],
  ['/key/a%zz', 400],
  ['/key/.', 400],
  ['/key/%2e', 400],
  ['/key/..%2Fv1%2Fkv%2Fx', 400],
  ['/key/..', 404],
  ['/%6bey/a', 400],
  ['/./key/a', 400],
  ['/v1/kv/../../key/a', 400],
  ['/v1/cluster/../../key', 400],
  ['//key/a', 400],
  ['/v1/kv/a/./b', 400],
  ['/v1/kv/a/%2E%2e/b', 400],
  ['/v1/cluster/members', 403],
  ['/v1/cluster', 403],
  ['/v1/kv/..%2Fcluster/members', 403],
  ['/v1/kv/%2e%2e/cluster', 403],
  ['/v1/cluster%2F..%2Fkv/a', 400],
  ['/v1/nothing', 400],
  ['/', 404],
  ['/keys', 404],
]

export function keys(t: Test): void {
  t.test('every key of the table arrives unchanged or is refused', async t => {
    const cluster = await startMockCluster(t)
    for (const method of ['GET', 'DELETE']) {
      for (const target of FORWARDED) await forwarded(t, cluster, method, target)
      const absolute = await exchange(cluster, method, 'http://host/key/a%2Fb')
      t.strictSame(absolute.arrivals, [[method, '/key/a%2Fb']], `${method} absolute form`)
      for (const [target, status] of REFUSED) await refused(t, cluster, { method, target, status })
    }
    t.strictSame(cluster.nginx.loggedErrors(), [])
  })
}

async function forwarded(
  t: Test,
  cluster: MockCluster,
  method: string,
  target: string,
): Promise<void> {
  const { answer, arrivals } = await exchange(cluster, method, target)
  t.equal(answer.status, 200, `${method} ${target}`)
  t.strictSame(arrivals, [[method, target]], `${method} ${target} arrives unchanged, once`)
}

async function refused(
  t: Test,
  cluster: MockCluster,
  { method, target, status }: { method: string; target: string; status: number },
): Promise<void> {
  const { answer, arrivals } = await exchange(cluster, method, target)
  t.equal(answer.status, status, `${method} ${JSON.stringify(target)}`)
  t.strictSame(arrivals, [], `${method} ${JSON.stringify(target)} reaches no agent`)
  if (/^\/v1\/(?:kv|nothing)/.test(target)) {
    t.equal(answer.headers.get('content-type'), 'text/plain; charset=utf-8', 'text, as from Consul')
    t.equal(answer.body, 'refused by the gateway')
    return
  }
  t.equal(answer.headers.get('content-type'), 'application/problem+json', 'problem+json, not HTML')
  t.equal(JSON.parse(answer.body).status, status)
}

async function exchange(cluster: MockCluster, method: string, target: string) {
  const at = method === 'GET' ? cluster.localAgent : cluster.agent1
  const before = cluster.requestCount()
  const seen = at.requests.length
  const answer = await send(cluster.port, latin1(request(method, target)))
  const arrivals = at.requests.slice(seen).map(arrival => [arrival.method, arrival.target])
  // A request at the wrong agent must not look like one that reached no agent.
  if (cluster.requestCount() - before !== arrivals.length)
    throw new Error(`${method} ${target}: went to the wrong agent`)
  return { answer, arrivals }
}
