// tier: long
// runs: calm, network

/** Beside a voter of 1.7.0, an aimed trial breaks no promise that it does not break in a cluster of that release. */
import t from 'tap'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { buildOfCommit, RELEASES } from '../../../scripts/lib/other-builds.ts'
import { AIMED } from '../modules/promises/aimed.ts'
import { PlanCluster } from '../modules/promises/plan-cluster.ts'
import { storyOf, Trial } from '../modules/promises/trial.ts'

t.setTimeout(20 * 60_000)

const released = buildOfCommit(RELEASES['1.7.0'])
// The first voter that does not lead is a trial's follower.
const cluster = await PlanCluster.start(t, ({ id }) => (id === 'node0' ? released : ROOT))

for (const [role, leader] of Object.entries({ leader: 'node0', follower: 'node1' }))
  for (const [name, { play, broken = [], isLong, skip }] of Object.entries(AIMED)) {
    if (isLong) continue
    t.test(`with a ${role} of 1.7.0: ${name}`, { skip }, async t => {
      t.setTimeout(10 * 60_000)
      if ((await cluster.leader()).node.id !== leader) await cluster.run('leader', 'set', leader)
      await cluster.recovered()
      const judged = await Trial.run(cluster, play)
      const worse = judged.violations.filter(({ promise }) => !broken.includes(promise))
      t.strictSame(worse, [], `of ${judged.violations.length} violations, none is new`)
      if (broken.length === 0) t.strictSame(judged.surprises, [], 'the responses are as expected')
      if (worse.length > 0) for (const line of storyOf(judged, worse[0].request)) t.comment(line)
    })
  }
