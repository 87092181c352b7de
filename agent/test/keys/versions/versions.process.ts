/** Versions of keys on a real cluster: written, read and rolled back through the gateways. */

import t from 'tap'
import { agentUrl, gatewayUrl } from '../../../../scripts/lib/layout.ts'
import { connect } from '../../../src/sdk/client/client.ts'
import { run } from '../../cli/harness.ts'
import { CALM, startCluster } from '../../whole-cluster/harness.ts'

t.setTimeout(120_000)

t.test('a bad write is found and rolled back through the gateway of a follower', async t => {
  const cluster = await startCluster(t, { nodes: 2 }, CALM)
  const leader = await cluster.leader()
  const [follower] = cluster.others(leader)
  if (follower === undefined) throw new Error('the cluster has no follower')
  const enabled = await run(['-e', agentUrl(follower), 'kv', 'versions', 'enable', 'app/'])
  t.equal(enabled.code, 0, enabled.stderr)

  const store = connect(gatewayUrl(follower))
  const { index } = await store.put('app/mode', 'good')
  await store.put('app/mode', 'bad')
  await store.put('app/extra', 'bad')
  const { versions } = await store.versions.log('app/mode')
  const values = versions.map(version => version.content?.value)
  t.strictSame(values, ['bad', 'good'])
  t.equal((await store.versions.get('app/mode', index))?.value, 'good')

  await store.versions.rollback('app/', index)
  const { entries } = await connect(gatewayUrl(leader)).list('app/')
  const pairs = entries.map(({ key, value }) => [key, value])
  t.strictSame(pairs, [['app/mode', 'good']])
})
