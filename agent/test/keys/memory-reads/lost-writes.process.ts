// tier: long

import { cpSync, renameSync, rmSync } from 'node:fs'
import t from 'tap'
import { kill, start, stop } from '../../../../scripts/lib/operations.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { assert } from '../../../src/lib/pure/assert.ts'
import { run } from '../../cli/harness.ts'
import { withoutMemory } from '../../nginx-program.ts'
import { startCluster } from '../../whole-cluster/harness.ts'

t.setTimeout(180_000)

t.test(
  'memory reads work after a takeover that loses writes',
  { skip: withoutMemory() },
  async t => {
    const cluster = await startCluster(t, { relay: true })
    const [survivor] = cluster.others(await cluster.leader())
    assert(survivor !== undefined, 'there is a follower')
    const gateway = cluster.gateway(survivor)
    await gateway.write({ k: 'kept' })
    await cluster.settled()

    await stop(survivor)
    for (let count = 0; count < 50; count++) await gateway.write({ k: 'lost' })
    await Promise.all(cluster.others(survivor).map(kill))
    await start(cluster.place, survivor)
    const takeover = ['takeover', '--endpoint', `127.0.0.1:${survivor.httpPort}`]
    await until('it has taken over', async () => (await run(takeover)).code === 0)

    const read = () => gateway.get('/key/k?stale')
    await until('nginx answers', async () => (await read()).headers['x-raft-served-by'] === 'nginx')
    t.equal((await read()).body, '{"k":"kept"}')
    await gateway.write({ k: 'new' })
    t.equal((await read()).body, '{"k":"new"}')
  },
)

t.test('the copy is replaced after a disk was set back', { skip: withoutMemory() }, async t => {
  const cluster = await startCluster(t, { nodes: 1 })
  const node = await cluster.leader()
  const gateway = cluster.gateway(node)
  const fromNginx = async (value: string) => {
    const { body, headers } = await gateway.get('/key/k?stale')
    return headers['x-raft-served-by'] === 'nginx' && body === `{"k":"${value}"}`
  }
  const earlier = `${node.dataDirectory}.earlier`
  await gateway.write({ k: 'kept' })
  await stop(node)
  cpSync(node.dataDirectory, earlier, { recursive: true })
  await start(cluster.place, node)
  for (let count = 1; count <= 50; count++) await gateway.write({ k: `lost ${count}` })
  await until('nginx has the last write', () => fromNginx('lost 50'))

  await stop(node)
  rmSync(node.dataDirectory, { recursive: true })
  renameSync(earlier, node.dataDirectory)
  await start(cluster.place, node)
  await until('nginx has the earlier value', () => fromNginx('kept'))
  await gateway.write({ k: 'new' })
  t.equal((await gateway.get('/key/k?stale')).body, '{"k":"new"}')
})
