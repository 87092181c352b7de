// tier: long
// runs: network

/** The two remedies in upgrade.md for a module of 1.5.0 whose query has changed its state. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { useBuild } from '../../../scripts/lib/builds.ts'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { reloadGateway, start, stop } from '../../../scripts/lib/operations.ts'
import { buildOfCommit, RELEASES } from '../../../scripts/lib/other-builds.ts'
import { until } from '../../../scripts/lib/until.ts'
import { CALM, startCluster, temporaryDirectory } from '../cluster/harness.ts'
import { Operator, post, send } from '../modules/deployed.ts'
import { runRelease } from './across/exports.ts'

const TIMEOUT_MS = 15 * 60_000
const WAIT_MS = 90_000
t.setTimeout(TIMEOUT_MS)

const scores = (name, sort) => `import { defineMachine } from 'raft-nginx/machine'
export default defineMachine({
  name: '${name}',
  state: () => ({ all: [] }),
  commands: { add: ({ all }, n) => all.push(n) },
  queries: { best: ({ all }) => all.${sort}((a, b) => b - a) },
})`

t.test('a query that sorts in place is corrected before or after the upgrade', async t => {
  t.setTimeout(TIMEOUT_MS)
  const released = buildOfCommit(RELEASES['1.5.0'])
  const cluster = await startCluster(t, { nodes: 1, peers: 'tls' }, node => {
    useBuild(node, released)
    return { ...CALM, allow_machines: true }
  })
  const [node] = cluster.nodes
  const operator = new Operator(t, cluster)
  const file = join(temporaryDirectory(t), 'scores.mjs')
  const deployReleased = source => {
    writeFileSync(file, source)
    return runRelease(released, node, 'machine', 'deploy', file)
  }
  for (const name of ['before', 'after']) {
    await deployReleased(scores(name, 'sort'))
    const { stateBytes } = await operator.shown(name)
    for (const n of [1, 2]) await post(node, `${name}/add`, n)
    await send(node, `${name}/best`)
    await post(node, `${name}/add`, 0.5)
    // The size is stored together with the hash of the state. The last number takes 9 bytes.
    const isHashed = async () => (await operator.shown(name)).stateBytes >= stateBytes + 9
    await until('the hash of the sorted list is stored', isHashed, WAIT_MS)
  }
  await deployReleased(scores('before', 'toSorted'))

  useBuild(node, ROOT)
  await reloadGateway(cluster.place, node)
  await stop(node)
  await start(cluster.place, node)
  const isHalted = async () =>
    /only local reads/.test((await send(node, 'after/best?consistent')).text)
  await until('the uncorrected module halts', isHalted, WAIT_MS)
  await operator.deploy('scores.mjs', scores('after', 'toSorted'), '--replay', '--force')

  for (const name of ['before', 'after']) {
    t.strictSame(await operator.everywhere(`${name}/best`), ['[2,1,0.5]\n'], name)
    t.equal((await post(node, `${name}/add`, 4)).text, '4\n')
  }
})
