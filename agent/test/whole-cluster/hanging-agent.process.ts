// tier: long

/** nginx reads the agent's signs: where writes go, and whether the agent hangs. Real nginx, relays and agents. */

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import t from 'tap'
import { agentPid } from '../../../scripts/lib/agent-server.ts'
import type { NodePlace } from '../../../scripts/lib/layout.ts'
import { until } from '../../../scripts/lib/until.ts'
import { CALM, signalProcess, startCluster, type TestCluster } from './harness.ts'

t.setTimeout(300_000)

/** From then on nginx avoids an agent that has stopped. */
const SILENT_MS = 2_000

/** How often the agent was asked for its status. */
async function statusRequests(cluster: TestCluster, node: NodePlace): Promise<number> {
  const { body } = await cluster.agent(node).get('/metrics')
  const counts = body.matchAll(/^raft_nginx_http_requests_total\{route="status".* (\d+)$/gm)
  return [...counts].reduce((sum, [, count]) => sum + Number(count), 0)
}

for (const peers of ['tls', 'open'] as const) {
  t.test(`peers ${peers}: writes find the leader without a request for the status`, async t => {
    const cluster = await startCluster(t, { peers }, CALM)
    const leader = await cluster.leader()
    for (const node of cluster.nodes) {
      const gateway = cluster.gateway(node)
      await until(`${node.id} writes for longer than a sign lasts`, async () => {
        const before = await statusRequests(cluster, node)
        for (const end = performance.now() + 2_200; performance.now() < end; await pause(50)) {
          const { status, headers } = await gateway.write({ a: node.id })
          if (status !== 200 || headers['x-raft-node'] !== leader.id) return false
        }
        return before > 0 && (await statusRequests(cluster, node)) === before
      })
      t.pass(node.id)
    }
  })
}

t.test('the limits of writes answer as problems', async t => {
  const cluster = await startCluster(t, { nodes: 1 }, CALM)
  const node = await cluster.leader()
  const file = join(node.prefix, 'snippets/raft-nginx/write-limits.conf')
  const limited = readFileSync(file, 'utf8').replaceAll(/raft_writing \d+/g, 'raft_writing 1')
  writeFileSync(file, limited)
  signalProcess(Number(readFileSync(node.nginxPidFile, 'utf8')), 'SIGHUP')
  const gateway = cluster.gateway(node)
  const refused = await until('one of many writes is refused', async () => {
    const answers = await Promise.all(Array.from({ length: 20 }, () => gateway.write({ a: '1' })))
    return answers.find(({ status }) => status !== 200 && status !== 0)
  })
  t.match(refused, { status: 503, headers: { 'retry-after': /^1$/ }, body: /"OVERLOADED"/ })
})

t.test('requests avoid an agent that hangs, and return to it', async t => {
  const cluster = await startCluster(t, { peers: 'tls', relay: true })
  for (const who of ['follower', 'leader']) {
    const leader = await cluster.leader()
    const node = who === 'leader' ? leader : (cluster.others(leader)[0] as NodePlace)
    const gateway = cluster.gateway(node)
    t.equal((await gateway.write({ a: who })).status, 200)
    await cluster.settled()
    const pid = agentPid(node)
    signalProcess(pid, 'SIGSTOP')
    try {
      await pause(SILENT_MS)
      // A request that went to the agent would end with an error.
      for (const path of ['/key/a', '/key/a?consistent', '/v1/kv/a?raw']) {
        const { status, headers, body } = await gateway.get(path)
        t.match({ status, body }, { status: 200, body: who }, `${who}: ${path}`)
        t.not(headers['x-raft-node'], node.id)
      }
      t.equal((await gateway.write({ b: who })).status, 200, `${who}: a write`)
      t.match(await gateway.get('/readyz'), { status: 503, body: /AGENT_DOWN/ })
    } finally {
      signalProcess(pid, 'SIGCONT')
    }
    await until('its own agent answers again', async () => {
      const { headers, body } = await gateway.get('/key/b')
      return headers['x-raft-node'] === node.id && body.includes(who)
    })
  }
})
