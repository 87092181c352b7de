// tier: long

/** A takeover in a cluster with an edge, and without join tokens. */
import t from 'tap'
import { agentUrl, type NodePlace, seenBy } from '../../../../scripts/lib/layout.ts'
import { kill, start } from '../../../../scripts/lib/operations.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { run } from '../../cli/harness.ts'
import { CALM, startCluster } from '../../whole-cluster/harness.ts'

const WAIT_MS = 120_000

t.setTimeout(400_000)

t.test('an edge goes on following the survivor', async t => {
  const cluster = await startCluster(t, { nodes: 2 }, CALM)
  const edge = await cluster.addEdge('node2', { nginx: false })
  const survivor = await cluster.leader()
  const [lost] = cluster.others(survivor) as [NodePlace]
  const cli = (...args: string[]) => run(['-e', agentUrl(survivor), '--timeout', '60', ...args])
  const reaches = (node: NodePlace, value: string) =>
    until(
      `${node.id} has the value ${value}`,
      async () => (await cluster.agent(node).get('/v1/kv/a?raw')).body === value,
      WAIT_MS,
    )
  await cli('kv', 'set', 'a', 'before')
  await reaches(edge, 'before')

  await kill(lost)
  t.match(await cli('takeover'), { code: 0, stdout: /raft-nginx members add/ })
  await cli('kv', 'set', 'a', 'after')
  await reaches(edge, 'after')

  const rejoin = ['rejoin', new URL(agentUrl(survivor)).host, '--config', lost.configFile]
  const [, add = ''] = /run: raft-nginx (.*)/.exec((await run(rejoin)).stdout) ?? []
  t.match(await cli(...add.split(' ')), { code: 0 })
  await start(seenBy(cluster.place, lost), lost)
  await reaches(lost, 'after')
})
