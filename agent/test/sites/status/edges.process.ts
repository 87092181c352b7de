// tier: long

/** Commands that wait, `status` and stages, with two real edges. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import { agentUrl, type NodePlace, seenBy } from '../../../../scripts/lib/layout.ts'
import { kill, start } from '../../../../scripts/lib/operations.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { run } from '../../cli/harness.ts'
import { CALM, startCluster } from '../../whole-cluster/harness.ts'

const TIMEOUT_MS = 400_000

t.setTimeout(TIMEOUT_MS)

t.test('what operators see of edges', { timeout: TIMEOUT_MS }, async t => {
  const cluster = await startCluster(t, { nodes: 1, peers: 'tls', compiler: 'auto' }, CALM)
  const voter = await cluster.leader()
  const labels = { region: 'eu' }
  const one = await cluster.addEdge('node5', { labels })
  const two = await cluster.addEdge('node6', { labels })
  const backend = createServer((_, response) => response.end()).listen(0, '127.0.0.1')
  await once(backend, 'listening')
  t.teardown(() => backend.close().closeAllConnections())
  const server = `127.0.0.1:${(backend.address() as AddressInfo).port}`
  const cli = (line: string, at: NodePlace = voter) =>
    run(['-e', agentUrl(at), '--timeout', '60', ...line.split(' ')])
  /** On a busy host an edge may miss one question. */
  const says = (line: string, text: RegExp, at = voter) =>
    until(`"${line}" says ${text}`, async () => text.test((await cli(line, at)).stdout))

  await says('status', /2 edges: 2 well/)
  await says('status node5', /state +well.*node0 > node5/s)
  await says('status', /^node5 is an edge, fed by node0.*^node0 +leader/ms, one)
  await says('group set eu region=eu', /active on 2 of 2/)
  await says('deny add 192.0.2.1', /active on 3 of 3/)
  await says(`site set shop.example --no-tls --to ${server} --group eu`, /active on 2 of 2 in eu/)
  await says('explain http://shop.example/ --gateway node6', /on node6.*served/s)

  const staged = '--group eu --staged --stage-time 1 --stage-probe http://shop.example/'
  t.match(await cli(`redirect set shop.example/a /b ${staged}`), {
    code: 0,
    stderr: /on node[56].*probes have passed/s,
  })

  await kill(two)
  await says('status', /1 well, 1 off.*^off: node6/ms)
  t.match(await cli('deny add 192.0.2.2'), {
    code: 0,
    stdout: /active on 2 of 3\n {2}node6: off/,
  })
  const [change] = /^\d+/m.exec((await cli('log')).stdout) ?? []
  t.match(await cli(`undo ${change}`), { code: 0, stdout: 'active on 2 of 3' })
  t.match(await cli('gateway label node5 tier=a'), { code: 0, stdout: 'active on 1 of 1' })
  const labelled = await cli('gateway label node6 tier=b --json')
  t.equal(labelled.code, 3, 'active nowhere')
  t.match(JSON.parse(labelled.stdout).inForce, { count: 0, of: 1, lacking: [{ nodes: ['node6'] }] })
  t.match(await cli(`site set shop.example www.shop.example`), {
    code: 0,
    stdout: 'active on 1 of 2 in eu; off: node6',
  })
  t.match(await cli('site remove shop.example --yes'), {
    code: 0,
    stdout: /active on 1 of 2\n {2}node6: off/,
  })

  await kill(voter)
  await says('status', /^node5 is an edge, cut off from the core.*not known here/s, one)
  await says('edges', /node6 +\?.*not known here/s, one)
  await start(seenBy(cluster.place, two), two)
  await says('status', /^node6 is an edge, cut off/, two)
})
