// tier: long

/** Rate limits, hits, traffic, health checks and drains with real edges and their nginx. */
import { setTimeout as sleep } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { agentUrl, type NodePlace } from '../../../../scripts/lib/layout.ts'
import { hasMemory } from '../../../../scripts/lib/matrix.ts'
import { stop } from '../../../../scripts/lib/operations.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { run, speaker } from '../../cli/harness.ts'
import { Served } from '../../sites/site/served.ts'
import { CALM, startCluster } from '../../whole-cluster/harness.ts'

t.setTimeout(300_000)

/** It holds the responses to `/slow`. */
async function startServer(t: Test) {
  const own = { health: 200, held: [] as ((status: number) => void)[] }
  const { name } = await speaker(t, ({ line }, answer) => {
    if (line === 'GET /slow') own.held.push(answer)
    else answer(line === 'GET /health' ? own.health : 200)
  })
  return Object.assign(own, { name })
}

t.test('edges', { skip: !hasMemory() && 'this nginx has no shared memory' }, async t => {
  const cluster = await startCluster(t, { nodes: 1, compiler: 'auto' }, CALM)
  const voter = await cluster.leader()
  const labels = { region: 'eu' }
  const first = await cluster.addEdge('node1', { labels })
  const second = await cluster.addEdge('node2', { labels })
  const cli = (line: string, on = voter) =>
    run(['-e', agentUrl(on), '--timeout', '60', ...line.split(' ')])
  const shows = (line: string, pattern: RegExp, on = voter) =>
    until(`${line} shows ${pattern}`, async () => pattern.test((await cli(line, on)).stdout))
  const visit = (edge: NodePlace, path: string) =>
    new Served(edge).status(`http://shop.example${path}`)
  const server = await startServer(t)
  await cli('group set eu region=eu')

  t.test('they check the servers of their group', async t => {
    const named = server.name.replace('127.0.0.1', 'localhost')
    await cli(`pool set named ${named} --group eu --check /health --check-interval 200ms`)
    await shows('pool list named', /checked by edges of eu.*localhost.*127\.0\.0\.1.*status 200/s)
    server.health = 500
    await shows('pool list named', /status 500/)
    t.has(await cli(`site set shop.example --no-tls --group eu --to ${server.name}`), { code: 0 })
    const slip = await cli('site set shop.example --to 127.0.0.1:1')
    t.match(slip, { code: 1, stderr: 'connection refused' })
  })

  t.test('a limit counts over both, and its hits and the traffic are summed', async t => {
    t.equal((await cli('limit set login --match path:/login --rate 1/h --by query:v')).code, 0)
    let visitor = 0
    await until('a visitor of one edge is refused by the other', async () => {
      await visit(first, `/login?v=${++visitor}`)
      await sleep(100 * visitor)
      return (await visit(second, `/login?v=${visitor}`)) === 429
    })
    t.equal(await visit(first, `/login?v=${visitor}`), 429)
    for (const on of [voter, first]) {
      await shows('limit list', /^limit +login .* 2 +-/m, on)
      await shows('top --by group', /^eu +ok +\S+ +\d+ +\d+ +0 +2 /m, on)
    }
  })

  t.test('a drain waits for their requests, and names an edge that is off', async t => {
    const slow = visit(first, '/slow')
    await until('the server has the request', () => server.held.length > 0)
    const drain = `pool drain shop.example ${server.name} --yes --wait`
    t.match(await cli(`${drain} 1`), { code: 3, stderr: /node1: \d+ connections? to 127/ })
    server.held[0]?.(200)
    t.equal(await slow, 200)
    await stop(second)
    t.match(await cli(drain), { code: 0, stderr: 'node2: off, or cut off' })
    t.match((await cli('top')).stdout, 'missing: node2: off')
  })
})
