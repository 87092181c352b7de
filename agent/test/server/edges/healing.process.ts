// tier: long

/** The tree with real agents, while its voters are replaced and its feeder dies. `simulation/` has many more cases. */
import t from 'tap'
import { agentStatus } from '../../../../scripts/lib/agent-server.ts'
import { type NodePlace, seenBy } from '../../../../scripts/lib/layout.ts'
import { kill, start, stop } from '../../../../scripts/lib/operations.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { CALM, startCluster } from '../../whole-cluster/harness.ts'

t.setTimeout(300_000)

t.test('an edge finds a parent whatever has changed', async t => {
  const cluster = await startCluster(t, { nodes: 1, nginx: false }, CALM)
  const first = await cluster.leader()
  const feeder = await cluster.addEdge('node5', { feeds: true, labels: { region: 'eu' } })
  const leaf = await cluster.addEdge('node6', { labels: { region: 'eu' } })
  const parentOf = async (edge: NodePlace) =>
    JSON.parse((await cluster.agent(edge).get('/status')).body).tree.parent
  const fedBy = (edge: NodePlace, parent: string) =>
    until(`${parent} feeds ${edge.id}`, async () => (await parentOf(edge)) === parent)
  const arrives = async (key: string) => {
    const leader = await cluster.leader()
    await cluster.agent(leader).write({ [key]: '1' })
    await until(`the edge has ${key}`, async () => (await cluster.agent(leaf).read(key)) === '1')
    return leader
  }
  await fedBy(leaf, feeder.id)
  await stop(leaf)

  const second = await cluster.add('node1', { settings: CALM })
  await fedBy(feeder, second.id)
  t.pass('the leader sheds its child once a follower can feed')

  await cluster.remove(first)
  await start(seenBy(cluster.place, leaf), leaf)
  await arrives('signed-by-a-new-voter')
  t.equal(await parentOf(leaf), feeder.id, 'an edge that knew none of the voters follows')

  await kill(feeder)
  const leader = await arrives('without-the-feeder')
  t.equal(await parentOf(leaf), leader.id)
  await until('the state hashes are equal', async () => {
    const own = await agentStatus(leaf)
    const wanted = await agentStatus(leader)
    return own?.chain.hash === wanted?.chain.hash
  })
})
