// runs: calm, network

/** The table of routes in a cluster with a voter of 1.6.0, which cannot take the commands of a route without its request. */
import t from 'tap'
import { useBuild } from '../../../scripts/lib/builds.ts'
import { type NodePlace, ROOT } from '../../../scripts/lib/layout.ts'
import { buildOfCommit, RELEASES } from '../../../scripts/lib/other-builds.ts'
import { until } from '../../../scripts/lib/until.ts'
import { CALM, startCluster } from '../cluster/harness.ts'
import { Operator } from '../modules/deployed.ts'
import { checkCases } from '../modules/route-table/cases.ts'
import { lateCommandIn, siteAt, siteCommand, sourceOf } from '../modules/route-table/gateways.ts'
import { startService } from '../modules/route-table/service.ts'
import { hasRaisedLevel, install } from './install.ts'

t.setTimeout(15 * 60_000)

const released = buildOfCommit(RELEASES['1.6.0'])
const { url, newRun } = await startService(t)
const cluster = await startCluster(t, { nodes: 2, peers: 'secret', compiler: 'auto' }, node => {
  if (node.id === 'node0') useBuild(node, released)
  return { ...CALM, allow_machines: true }
})
const [old, upgraded] = cluster.nodes as [NodePlace, NodePlace]
const operator = new Operator(t, cluster)

async function lead({ id }: NodePlace): Promise<void> {
  if ((await cluster.leader()).id !== id) await operator.run('leader', 'set', id)
}

await lead(upgraded)
await operator.deploy('routes.js', sourceOf(1))
await operator.run(...siteCommand(url))

t.test('a request moves from a follower of 1.6.0', async t => {
  const { headers } = newRun()
  const response = await siteAt(old).fetch('/r/read-write-read', { headers })
  t.strictSame(await response.json(), [[], ['first'], ['first', 'second']])
})

t.test('a request moves to a leader of 1.6.0, and a late command is a problem', async t => {
  await lead(old)
  await checkCases(t, { ...siteAt(upgraded, true), hasOldLeader: true }, newRun)
  t.match(
    await until('status has the problem', () => lateCommandIn(cluster)),
    /upgrade all members to 1\.7/,
  )
})

t.test('after the upgrade, the same process keeps its routes', async t => {
  await install(cluster, old, ROOT)
  await until('the feature level rises', () => cluster.nodes.some(hasRaisedLevel))
  await lead(old)
  await cluster.settled()
  await checkCases(t, siteAt(upgraded), newRun)
  await until('the problem is gone', async () => (await lateCommandIn(cluster)) === null)
})
