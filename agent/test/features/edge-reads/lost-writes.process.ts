import t from 'tap'
import { kill, start, stop } from '../../../../scripts/lib/operations.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { assert } from '../../../src/lib/assert.ts'
import { run } from '../../cli/harness.ts'
import { startCluster } from '../../cluster/harness.ts'
import { withoutMemory } from '../../nginx-program.ts'

t.setTimeout(180_000)

t.test('edge reads work after a takeover that loses writes', { skip: withoutMemory() }, async t => {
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
})
