import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { withoutMemory } from '../../nginx-program.ts'
import { startCluster } from '../../whole-cluster/harness.ts'

const CONDITIONS = [
  ['If-Match', '"1"'],
  ['If-None-Match', '*'],
  ['If-Unmodified-Since', 'Thu, 01 Jan 2026 00:00:00 GMT'],
  ['If-Modified-Since', 'Thu, 01 Jan 2026 00:00:00 GMT'],
] as const

t.test('conditional memory reads are left to the agent', { skip: withoutMemory() }, async t => {
  const cluster = await startCluster(t, { nodes: 1 })
  const node = await cluster.leader()
  const gateway = cluster.gateway(node)
  const agent = cluster.agent(node)
  await gateway.write({ k: 'v' })
  for (const path of ['/key/k?stale', '/v1/kv/k?stale&raw']) {
    await until(
      'nginx answers',
      async () => (await gateway.get(path)).headers['x-raft-served-by'] === 'nginx',
    )
    for (const [name, value] of CONDITIONS) {
      const request = { path, headers: { [name]: value } }
      const { status, body } = await agent.ask(request)
      t.hasStrict(await gateway.ask(request), { status, body }, `${path} ${name}`)
    }
  }
  const cached = await gateway.ask({ path: '/key/k?stale', headers: { 'If-None-Match': '"1"' } })
  t.equal(cached.headers['x-raft-served-by'], 'nginx', 'unless the condition cannot fail')
})
