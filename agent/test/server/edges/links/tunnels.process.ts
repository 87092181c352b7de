// tier: long

/** Tunnels between real agents: an edge below a feeder below a follower, and voters that reach each other on the Raft port. */
import { readFileSync } from 'node:fs'
import t from 'tap'
import { agentUrl, gatewayUrl, seenBy } from '../../../../../scripts/lib/layout.ts'
import { kill, start, stop } from '../../../../../scripts/lib/operations.ts'
import { until } from '../../../../../scripts/lib/until.ts'
import { run } from '../../../cli/harness.ts'
import { startCluster } from '../../../whole-cluster/harness.ts'

t.setTimeout(300_000)

t.test('tunnels follow the leader, and end with the removal of their edge', async t => {
  const cluster = await startCluster(t, { nodes: 3, peers: 'tls', compiler: 'none' })
  // Without a common label, round trips decide, and on a busy host a voter may look nearer than the feeder.
  const labels = { region: 'eu' }
  const feeder = await cluster.addEdge('node3', { feeds: true, nginx: false, labels })
  const edge = await cluster.addEdge('node4', { labels })
  const cli = (at: typeof edge, line: string) =>
    run(['-e', agentUrl(at), '--timeout', '60', ...line.split(' ')])
  const first = await cluster.leader()
  await until('the leader sees the edge below the feeder', async () =>
    /node4 .*node3/.test((await cli(first, 'edges')).stdout),
  )
  t.match(await cli(edge, 'deny add 192.0.2.1'), { code: 1, stderr: /node4 is an edge/ })

  const load = cluster.load({ urls: [gatewayUrl(edge)], writersPerUrl: 4, prefix: 'w' })
  await cluster.grows(load, 20)
  await kill(first)
  await cluster.grows(load, 20)
  await start(cluster.place, first)
  await stop(feeder)
  await cluster.grows(load, 20)
  await start(seenBy(cluster.place, feeder), feeder)
  await load.stop()
  await cluster.verify(t, load)

  const client = cluster.agent(edge)
  t.equal((await client.write({ a: '1' })).status, 200)
  t.equal((await cli(await cluster.leader(), 'remove node4')).code, 0)
  await until('its log says why', () => readFileSync(edge.agentLog, 'utf8').includes('was removed'))
  t.not((await client.write({ a: '2' })).status, 200)
  t.equal((await cluster.agent(first).get('/v1/kv/a?raw&consistent')).body, '1')
})
