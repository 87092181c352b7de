/** `rotate` on a real agent without certificates. rotation.process.ts has the journey of a cluster that has them. */

import t from 'tap'
import { cli } from '../../sites/certificates/sites.ts'
import { startCluster } from '../../whole-cluster/harness.ts'

t.setTimeout(300_000)

t.test('a shared secret is left to the operator', async t => {
  const { nodes } = await startCluster(t, { nodes: 1, peers: 'secret', nginx: false })
  t.match(await cli(nodes, 'rotate', 'ca'), {
    code: 1,
    stderr: 'the shared secret: stop all agents',
  })
  t.match(await cli(nodes, 'rotate'), { code: 3, stdout: /: ended\n.*left: the shared secret/s })
  t.match(await cli(nodes, 'rotate', 'confirm', 'tokens'), {
    code: 3,
    stdout: 'rotate confirm credentials',
  })
  t.match(await cli(nodes, 'rotate', 'confirm', 'credentials'), { code: 0 })
  t.match(await cli(nodes, 'rotate', 'status'), { code: 0 })
})
