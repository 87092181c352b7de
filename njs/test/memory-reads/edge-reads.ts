/** Which reads nginx answers from its cache, with which answer, and which go to the agent. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import type { Behaviour } from '../gateway/mock-agent.ts'
import { request, send } from '../gateway/raw-client.ts'
import { type MockEdgeCluster, servedBy, startMockEdgeCluster } from './mock-edge-cluster.ts'

/** Answers like an agent, so that the test can tell it from nginx. */
export const answerAsAgent: Behaviour = (_, response) => {
  response.setHeader('X-Raft-Served-By', 'agent')
  response.end('{"from":"the agent"}')
}

export function edgeReads(t: Test): void {
  t.test('a read with ?stale is answered by nginx, exactly as the agent would', async t => {
    const cluster = await startMockEdgeCluster(t)
    const index = cluster.store.write(['a', 'one'], ['b/c d+é', 'two'], ['empty', ''])
    await cluster.untilCached()
    const answer = await cluster.read('a')
    t.equal(answer.status, 200)
    t.equal(answer.body, '{"a":"one"}')
    t.equal(servedBy(answer), 'nginx')
    t.equal(answer.headers.get('x-raft-index'), String(index))
    t.equal(answer.headers.get('x-raft-node'), 'node0')
    t.equal(answer.headers.get('content-type'), 'application/json')
    t.ok(Number(answer.headers.get('x-raft-staleness-ms')) < 2_000)
    t.equal((await cluster.read('a', 'max_stale=5s')).body, '{"a":"one"}')
    t.equal((await cluster.read('a', 'max_stale=5000ms')).body, '{"a":"one"}')
    t.equal((await cluster.read('nothing')).body, '{"nothing":""}')
    t.equal((await cluster.read('empty')).body, '{"empty":""}')
    for (const spelling of ['b%2Fc%20d+%C3%A9', 'b%2fc%20d%2b%c3%a9', '%62%2Fc%20d+%C3%a9']) {
      const body = Buffer.from('{"b/c d+é":"two"}').toString('latin1')
      t.equal((await cluster.read(spelling)).body, body, spelling)
    }
    cluster.store.write(['a', null])
    await cluster.untilCached()
    t.equal((await cluster.read('a')).body, '{"a":""}')
    const head = await send(cluster.port, request('HEAD', '/key/empty?stale'))
    t.equal(head.body, '')
    t.equal(head.headers.get('content-length'), '12')
    t.equal(cluster.requestCount(), 0, 'no agent was asked')
    t.strictSame(cluster.nginx.loggedErrors(), [])
  })

  t.test('the short way for usual reads gives the answer of the general one', async t => {
    const cluster = await startMockEdgeCluster(t)
    cluster.store.write(['a/b', 'é"\n  *\n'])
    await cluster.untilCached()
    // Only the first key is spelled as in the zone.
    const answers = [await cluster.read('a%2Fb'), await cluster.read('a%2fb')]
    const [short, general] = answers.map(({ status, body, headers }) => {
      const timeless = [...headers].map(line => (/date|staleness/.test(line[0]) ? line[0] : line))
      return { status, body, timeless }
    })
    t.strictSame(short, general)
    t.strictSame(answers.map(servedBy), ['nginx', 'nginx'])
  })

  t.test('every Unicode character is encoded as the agent does', async t => {
    const cluster = await startMockEdgeCluster(t)
    const points: string[] = []
    for (let code = 1; code < 0x300; code++) points.push(String.fromCodePoint(code))
    for (const code of [0, 0x2028, 0x2029, 0xfeff, 0xfffd, 0xffff, 0x1f600, 0x10ffff]) {
      points.push(String.fromCodePoint(code))
    }
    cluster.store.write(
      ...points.map((char, at) => [`k${at}`, `<${char}>`] as const),
      ...points.filter(char => char !== '\0').map(char => [`c${char}`, 'x'] as const),
    )
    await cluster.untilCached()
    const wrong: string[] = []
    for (const [at, char] of points.entries()) {
      const wanted = `{"k${at}":${JSON.stringify(`<${char}>`)}}`
      const answer = await cluster.read(`k${at}`)
      if (utf8(answer.body) !== wanted) wrong.push(`value ${char.codePointAt(0)}: ${answer.body}`)
      if (char === '\0') continue
      const key = `c${char}`
      const named = await cluster.read(encodeURIComponent(key))
      if (utf8(named.body) !== `{${JSON.stringify(key)}:"x"}`) {
        wrong.push(`key ${char.codePointAt(0)}: ${named.body}`)
      }
    }
    t.strictSame(wrong, [])
    t.equal(cluster.requestCount(), 0)
  })

  t.test('a browser reads from memory only under a name that no stranger can have', async t => {
    const cluster = await startMockEdgeCluster(t)
    cluster.localAgent.behaviour = answerAsAgent
    cluster.store.write(['a', 'one'])
    await cluster.untilCached()
    const browser = ['User-Agent: Mozilla/5.0', 'Accept-Language: en']
    for (const [host, headers, by] of [
      ['evil.example', browser, 'agent'],
      ['localhost.evil.example:8100', browser, 'agent'],
      ['evil.example', ['User-Agent: node', 'Accept-Language:'], 'agent'],
      ['evil.example', ['User-Agent: a|b|c', 'Accept-Language: *'], 'agent'],
      ['kv.example', [], 'nginx'],
      ['kv.example', ['User-Agent: node', 'Accept-Language: *', 'Sec-Fetch-Mode: cors'], 'nginx'],
      ['kv.example', [...browser, 'Sec-Fetch-Site: same-origin'], 'nginx'],
      ...['10.0.0.1:8100', '[::1]', 'gw1', 'kv.corp.internal'].map(name => [
        name,
        browser,
        'nginx',
      ]),
    ]) {
      for (const target of ['/key/a?stale', '/v1/kv/a?stale']) {
        const text = request('GET', target, ...headers).replace('Host: gateway', `Host: ${host}`)
        t.equal(servedBy(await send(cluster.port, text)), by, `${target} ${host} ${headers}`)
      }
    }
  })

  t.test('a read that nginx cannot answer for certain goes to the agent unchanged', async t => {
    const cluster = await startMockEdgeCluster(t)
    cluster.localAgent.behaviour = answerAsAgent
    cluster.store.write(
      ['a', 'one'],
      ['binary', new Uint8Array([0xff, 0x00])],
      [invalidUtf8(), 'x'],
    )
    await cluster.untilCached()
    const asked = async (line: string, ...headers: string[]) => {
      const before = cluster.localAgent.requests.length
      const [method = '', target = ''] = line.split(' ')
      const answer = await send(cluster.port, request(method, target, ...headers))
      t.equal(servedBy(answer), 'agent', line)
      t.equal(cluster.localAgent.requests.length, before + 1, line)
      t.equal(cluster.localAgent.requests.at(-1)?.target, target, 'byte for byte')
    }
    await asked('GET /key/a')
    await asked('GET /key/a?consistent')
    await asked('GET /key/a?consistent&stale')
    await asked('GET /key/a?stale&pretty')
    await asked('GET /key/a?max_stale=5')
    await asked('GET /key/a?max_stale=0ms')
    await asked('GET /key/a?max_stale=-1s')
    await asked('GET /key/binary?stale')
    await asked('GET /key/%FF?stale')
    await asked('GET /key/a%2F..%2Fb?stale')
    await asked(`GET /key/${'k'.repeat(600)}?stale`)
    await asked('OPTIONS /key/a?stale')
    await asked('GET /key/a?stale', 'Origin: https://admin.example')
    await asked('GET /key/a?stale', 'X-Raft-Min-Index: 2')
    await asked('GET /key/a?stale', 'X-Raft-Min-Index: many')
    await asked('GET /key/a?stale', 'Content-Length: 0', 'X-Raft-Min-Index: 1e1')
    t.equal(
      cluster.localAgent.requests.at(-1)?.headers['x-raft-min-index'],
      '1e1',
      'the agent decides on an invalid header',
    )
    await asked('GET /key/a?stale', 'X-Raft-Min-Index:')
    t.equal(cluster.localAgent.requests.at(-1)?.headers['x-raft-min-index'], '""')
    const own = await cluster.read('a', 'stale', 'X-Raft-Min-Index: 1')
    t.equal(servedBy(own), 'nginx', 'the cache includes the requested index')
    cluster.setLeader(cluster.localAgent)
    await until('the new leader is known', async () => {
      await send(cluster.port, request('DELETE', '/key/a?stale'))
      return cluster.localAgent.requests.at(-1)?.method === 'DELETE'
    })
    t.strictSame(cluster.nginx.loggedErrors(), [])
  })

  ages(t)
  ownWrites(t)
}

function ages(t: Test): void {
  t.test('the stated age is correct, and older data than requested is not shown', async t => {
    const cluster = await startMockEdgeCluster(t, '--edge-stale-max', '3')
    cluster.localAgent.behaviour = answerAsAgent
    cluster.store.write(['a', 'one'])
    await cluster.untilCached()
    // A node without contact to the leader keeps sending heartbeats, with a growing age.
    cluster.store.ageMs = 900
    await until('nginx states the age', async () => ageOf(await cluster.read('a')) >= 900)
    t.equal(servedBy(await cluster.read('a', 'max_stale=800ms')), 'agent')
    t.equal(servedBy(await cluster.read('a', 'max_stale=2s')), 'nginx')
    cluster.store.ageMs = 0
    await until('the age is low again', async () => ageOf(await cluster.read('a')) < 800)
    await cluster.filler().stop()
    const firstSent = Date.now()
    const first = ageOf(await cluster.read('a'))
    const firstAnswered = Date.now()
    await sleep(1_000)
    const secondSent = Date.now()
    const answer = await cluster.read('a')
    const least = secondSent - firstAnswered
    const most = Date.now() - firstSent
    t.equal(servedBy(answer), 'nginx', 'nginx still answers without heartbeats')
    const grown = ageOf(answer) - first
    t.ok(
      grown >= least && grown <= most,
      `the age has grown by ${grown} ms in ${least} to ${most} ms`,
    )
    t.equal(servedBy(await cluster.read('a', 'max_stale=500ms')), 'agent')
    await until(
      'the maximum age is reached',
      async () => servedBy(await cluster.read('a')) === 'agent',
    )
    t.ok(first + Date.now() - firstSent >= 3_000, 'not before --edge-stale-max')
    await cluster.localAgent.stop()
    const dead = await cluster.read('a')
    t.equal(dead.status, 503)
    t.match(JSON.parse(dead.body), { code: 'AGENT_DOWN' })
  })

  t.test('with all agents down nginx answers reads up to the requested age', async t => {
    const cluster = await startMockEdgeCluster(t)
    cluster.store.write(['a', 'one'])
    await cluster.untilCached()
    await cluster.filler().stop()
    for (const agent of [cluster.localAgent, cluster.agent1, cluster.agent2]) await agent.stop()
    t.equal((await cluster.read('a')).body, '{"a":"one"}')
    t.equal((await cluster.read('a', 'max_stale=100s')).body, '{"a":"one"}')
    t.equal((await cluster.read('a', 'max_stale=1ms')).status, 503)
  })

  t.test('data of unknown age is not shown', async t => {
    const cluster = await startMockEdgeCluster(t)
    cluster.localAgent.behaviour = answerAsAgent
    cluster.store.ageMs = null
    cluster.store.write(['a', 'one'])
    await cluster.untilCached()
    t.equal(servedBy(await cluster.read('a')), 'agent')
  })
}

function ownWrites(t: Test): void {
  t.test('without any agent, a write that never reached the copy does not stop reads', async t => {
    const cluster = await startMockEdgeCluster(t)
    cluster.store.write(['a', 'old'])
    await cluster.untilCached()
    const cached = cluster.store.lastApplied()
    cluster.agent1.behaviour = (_, response) => {
      response.writeHead(200, { 'X-Raft-Index': String(cached + 1) }).end()
    }
    t.equal((await send(cluster.port, request('DELETE', '/key/b'))).status, 200)
    await cluster.filler().stop()
    for (const agent of [cluster.localAgent, cluster.agent1, cluster.agent2]) await agent.stop()
    const older = await cluster.read('a')
    t.match(older, { status: 200, body: '{"a":"old"}' })
    t.equal(older.headers.get('x-raft-index'), String(cached))
    const ask = (target: string) => send(cluster.port, request('GET', target))
    t.match(await ask('/v1/kv/a?stale&raw'), { status: 200, body: 'old' })
    const [bounded, missing] = await Promise.all([
      cluster.read('a', 'stale', `X-Raft-Min-Index: ${cached + 1}`),
      ask('/v1/kv/none?stale'),
    ])
    t.equal(bounded.status, 503, 'a client can insist on its write')
    t.match(missing, { status: 500, body: 'No cluster leader' }, 'only an agent can answer this')
  })

  t.test('a read shows every write that was acknowledged by the same nginx', async t => {
    const cluster = await startMockEdgeCluster(t)
    cluster.localAgent.behaviour = answerAsAgent
    cluster.store.write(['a', 'old'])
    await cluster.untilCached()
    let written = 0
    cluster.agent1.behaviour = (_, response) => {
      response.writeHead(200, { 'X-Raft-Index': String(written) }).end()
    }
    const write = (method = 'DELETE') => send(cluster.port, request(method, '/key/a'))

    written = cluster.store.lastApplied() + 2
    t.equal((await write()).status, 200)
    t.equal(servedBy(await cluster.read('a')), 'agent')
    const arrival = cluster.localAgent.requests.at(-1)
    t.equal(
      arrival?.headers['x-raft-min-index'],
      String(written),
      'the agent is told to wait for the write',
    )
    for (const header of [
      'Origin: https://admin.example',
      'If-Match: "1"',
      'X-Raft-Min-Index: 0',
    ]) {
      t.equal(servedBy(await cluster.read('a', 'stale', header)), 'agent')
      const wanted = { headers: { 'x-raft-min-index': String(written) } }
      t.hasStrict(cluster.localAgent.requests.at(-1), wanted, `also with ${header}`)
    }
    const further = await cluster.read('a', 'stale', `X-Raft-Min-Index: ${written + 5}`)
    t.equal(servedBy(further), 'agent')
    t.equal(cluster.localAgent.requests.at(-1)?.headers['x-raft-min-index'], String(written + 5))
    cluster.store.write(['b', 'x'])
    await cluster.untilCached()
    t.equal(servedBy(await cluster.read('a')), 'agent', 'the cache does not include the write yet')
    cluster.store.write(['a', 'new'])
    await cluster.untilCached()
    t.equal((await cluster.read('a')).body, '{"a":"new"}')

    written = cluster.store.lastApplied()
    t.equal((await write()).status, 200)
    t.equal(servedBy(await cluster.read('a')), 'nginx', 'the cache already includes the write')

    written = cluster.store.lastApplied() + 1
    cluster.agent1.behaviour = (_, response) => {
      response.writeHead(503, { 'X-Raft-Index': String(written) }).end()
    }
    t.equal((await write()).status, 503)
    t.equal(servedBy(await cluster.read('a')), 'nginx', 'a refused write is not waited for')
    t.strictSame(cluster.nginx.loggedErrors(), [])
  })

  t.test(
    'of concurrent writes the one with the greatest index counts, in whatever order they are answered',
    async t => {
      const cluster = await startMockEdgeCluster(t)
      cluster.localAgent.behaviour = answerAsAgent
      cluster.store.write(['a', 'old'])
      await cluster.untilCached()
      const indexes = Array.from({ length: 40 }, (_, at) => cluster.store.lastApplied() + 40 - at)
      let sent = 0
      cluster.agent1.behaviour = (_, response) => {
        response.writeHead(200, { 'X-Raft-Index': String(indexes[sent++ % 40]) }).end()
      }
      await Promise.all(indexes.map(() => send(cluster.port, request('DELETE', '/key/a'))))
      await expectMinIndex(t, cluster, Math.max(...indexes))
      for (let at = 0; at < 39; at++) cluster.store.write(['b', String(at)])
      await cluster.untilCached()
      await expectMinIndex(t, cluster, Math.max(...indexes))
      cluster.store.write(['b', 'last'])
      await cluster.untilCached()
      t.equal(servedBy(await cluster.read('a')), 'nginx')
    },
  )
}

async function expectMinIndex(t: Test, cluster: MockEdgeCluster, index: number): Promise<void> {
  for (let tries = 0; tries < 10; tries++) {
    const answer = await cluster.read('a')
    const arrival = cluster.localAgent.requests.at(-1)
    const seen = [servedBy(answer), arrival?.headers['x-raft-min-index']]
    if (seen[0] !== 'agent' || seen[1] !== String(index)) t.strictSame(seen, ['agent', index])
  }
  t.pass(`reads wait for ${index}`)
}

function ageOf(answer: { readonly headers: ReadonlyMap<string, string> }): number {
  return Number(answer.headers.get('x-raft-staleness-ms') ?? Number.NaN)
}

function invalidUtf8(): Uint8Array {
  return new Uint8Array([0xff])
}

function utf8(latin1: string): string {
  return Buffer.from(latin1, 'latin1').toString('utf8')
}
