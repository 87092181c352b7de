/** Edge reads with real agents: values written through the gateway are read from nginx's cache. */

import type { Test } from 'tap'
import { startAgent } from '../../../scripts/lib/agent-server.ts'
import { until } from '../../../scripts/lib/until.ts'
import { servedBy } from '../memory-reads/mock-edge-cluster.ts'
import { type AgentNode, postKeys, startAgentCluster } from './agent-cluster.ts'
import { request, send } from './raw-client.ts'

export function edgeAgent(t: Test): void {
  consul(t)
  prefixes(t)
  t.test(
    'a value written through the gateway is read from nginx’s cache, also while the agent is down',
    async t => {
      const { nodes, post } = await startAgentCluster(t, { nodes: 1, onDisk: true })
      const { port, nginx, agent, place } = nodes[0] as AgentNode
      const read = (key: string) => send(port, request('GET', `/key/${key}?stale`))
      const inNginx = (key: string, value: string) =>
        until(`${key} is in the cache`, async () => {
          const answer = await read(key)
          return servedBy(answer) === 'nginx' && answer.body === JSON.stringify({ [key]: value })
        })

      await until(
        'the agent accepts writes',
        async () => (await post({ first: 'one' })).status === 200,
      )
      await inNginx('first', 'one')
      const wrong: string[] = []
      for (let at = 0; at < 200; at++) {
        const written = await post({ counter: String(at) })
        const answer = await read('counter')
        const behind =
          Number(answer.headers.get('x-raft-index')) < Number(written.headers.get('x-raft-index'))
        if (answer.body !== `{"counter":"${at}"}` || behind) wrong.push(answer.text)
      }
      t.strictSame(wrong, [], 'each read shows the write before it')
      await inNginx('counter', '199')
      const fromAgent = await send(port, request('GET', '/key/counter'))
      t.equal(servedBy(fromAgent), 'agent')
      t.equal((await read('counter')).body, fromAgent.body)

      await agent.end()
      const dead = await read('counter')
      t.equal(servedBy(dead), 'nginx', 'without the agent')
      t.equal(dead.body, '{"counter":"199"}')
      await startAgent(place)
      await until(
        'the restarted agent accepts writes',
        async () => (await post({ later: 'two' })).status === 200,
      )
      await inNginx('later', 'two')
      await inNginx('first', 'one')
      t.equal((await send(port, request('DELETE', '/key/first'))).status, 200)
      await inNginx('first', '')
      // nginx also logs that it could not connect while the agent was down.
      const errors = nginx.loggedErrors().filter(line => !line.includes('agent.sock failed'))
      t.strictSame(errors, [])
    },
  )
}

/** Headers that do not depend on the time of the read. */
const HEADERS = [
  'content-type',
  'cache-control',
  'etag',
  'x-consul-index',
  'x-consul-knownleader',
  'x-content-type-options',
  'content-security-policy',
]

function consul(t: Test): void {
  t.test('for Consul’s API nginx gives the same answers as the agent', async t => {
    const { nodes, put } = await startAgentCluster(t)
    const [node] = nodes
    if (node === undefined) throw new Error('the cluster has no nodes')
    await put('plain', 'one')
    await put('plain', 'two')
    await put('a/b c/é', Buffer.from('<é>').toString('latin1'), '?flags=18446744073709551615')
    await put('typed', '<b>', '', 'Content-Type: text/html; charset=utf-8')
    await put('empty', '')
    await put('binary', '\u00ff\u0000x')
    await postKeys(node.port, { pair: 'p', plain: 'three' })
    const paths = [
      'plain',
      'a/b%20c/%C3%A9',
      'a%2fb%20c/%c3%a9',
      'typed',
      'empty',
      'binary',
      'pair',
    ]
    for (const path of paths) {
      for (const [edge, own] of [
        ['stale', ''],
        ['max_stale=30s', ''],
        ['stale&raw', '?raw'],
        ['raw&max_stale=60000ms', '?raw'],
      ]) {
        const target = `/v1/kv/${path}?${edge}`
        const read = () => send(node.port, request('GET', target))
        await until(
          `${target} is answered by nginx`,
          async () => servedBy(await read()) === 'nginx',
        )
        const cached = await read()
        const expected = await send(node.httpPort, request('GET', `/v1/kv/${path}${own}`))
        t.equal(servedBy(expected), 'agent')
        t.equal(cached.status, 200)
        t.equal(cached.body, expected.body, target)
        for (const name of HEADERS) {
          t.equal(cached.headers.get(name), expected.headers.get(name), `${target}: ${name}`)
        }
        const contact = Number(cached.headers.get('x-consul-lastcontact'))
        t.equal(contact, Number(cached.headers.get('x-raft-staleness-ms')))
      }
    }
    const head = await send(node.port, request('HEAD', '/v1/kv/plain?stale'))
    t.equal(servedBy(head), 'nginx')
    t.equal(head.body, '')
    const asked = [
      'nothing?stale',
      'plain',
      'plain?stale&recurse',
      'a/?keys&stale',
      'plain?stale&x',
    ]
    for (const each of [...asked, '?stale', 'plain?stale&index=1&wait=1ms']) {
      t.equal(servedBy(await send(node.port, request('GET', `/v1/kv/${each}`))), 'agent', each)
    }
    const etag = (await send(node.port, request('GET', '/v1/kv/plain?stale'))).headers.get('etag')
    const same = request('GET', '/v1/kv/plain?stale', `If-None-Match: ${etag}`)
    t.equal((await send(node.port, same)).status, 304)
    const inNamespace = request('GET', '/v1/kv/plain?stale', 'X-Consul-Namespace: team')
    t.equal((await send(node.port, inNamespace)).status, 400)
    for (const { nginx } of nodes) {
      const errors = nginx.loggedErrors().filter(line => !line.includes('.sock failed'))
      t.strictSame(errors, [])
    }
  })
}

function prefixes(t: Test): void {
  t.test('only keys with the configured prefixes are cached', async t => {
    const settings = (at: number) =>
      at === 0 ? { prefixes: ['flag/', 'é'] } : { prefixes: [] as string[] }
    const { nodes, post } = await startAgentCluster(t, { edge: settings })
    const written = await post({ 'flag/a': '1', é2: '2', other: '3', flag: '4' })
    t.equal(written.status, 200)
    const read = (at: number, key: string) =>
      send(nodes[at]?.port ?? 0, request('GET', `/key/${encodeURIComponent(key)}?stale`))
    const served = async (at: number, key: string) => servedBy(await read(at, key))
    for (const key of ['flag/a', 'é2']) {
      await until(`${key} is cached`, async () => (await served(0, key)) === 'nginx')
    }
    t.equal((await read(0, 'flag/a')).body, '{"flag/a":"1"}')
    t.equal(await served(0, 'flag/missing'), 'nginx')
    t.equal(await served(0, 'other'), 'agent')
    t.equal(await served(0, 'flag'), 'agent')
    await until(
      'all keys are cached at the other gateway',
      async () => (await served(1, 'other')) === 'nginx',
    )
  })
}
