/** Edges as whole gateways, through their real nginx: beside the core, and without it. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { agentStatus, writeAgentConfig } from '../../../../scripts/lib/agent-server.ts'
import { addEdge } from '../../../../scripts/lib/edges.ts'
import { agentUrl, type NodePlace, ROOT, seenBy } from '../../../../scripts/lib/layout.ts'
import { machineOf } from '../../../../scripts/lib/machine-path.ts'
import { down, kill, start, stop, up, wipe } from '../../../../scripts/lib/operations.ts'
import { portTakenBy } from '../../../../scripts/lib/ports.ts'
import { restoreCluster } from '../../../../scripts/lib/restoration.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { run, speaker } from '../../cli/harness.ts'
import { Served } from '../../sites/site/served.ts'
import { longSubtest, longTest } from '../../tier.ts'
import { Follower } from '../../whole-cluster/follower.ts'
import { CALM, startCluster } from '../../whole-cluster/harness.ts'

t.setTimeout(400_000)

/** So that an edge without data soon needs a snapshot. */
const COMPACTING = {
  snapshot: { snapshot_interval_sec: 1, snapshot_threshold: 1 },
  log: { trailing_logs: 0 },
}

t.test('an edge is a whole gateway', async t => {
  const shape = { nodes: 1, compiler: 'auto', writeMode: 'redirect' } as const
  const cluster = await startCluster(t, shape, { ...CALM, ...COMPACTING })
  const voter = await cluster.leader()
  t.equal(await portTakenBy(voter.raftPort + 1), null, 'no port for edges before the first one')
  const edge = await cluster.addEdge('node1')
  const core = cluster.agent(voter)
  const gateway = cluster.gateway(edge)
  const served = new Served(edge)
  const restart = async (node: NodePlace) => void (await start(seenBy(cluster.place, node), node))
  const cli = (line: string) => run(['-e', agentUrl(voter), '--timeout', '60', ...line.split(' ')])

  await t.test('reads state their age, and wait for an index or a change', async t => {
    const follower = new Follower([edge.gatewayPort])
    t.teardown(() => follower.stop())
    const index = String((await core.write({ a: '1' })).headers['x-raft-index'])
    const read = await gateway.ask({ path: '/key/a', headers: { 'X-Raft-Min-Index': index } })
    t.match(read, { status: 200, body: '{"a":"1"}', headers: { 'x-raft-node': 'node1' } })
    t.match(read.headers['x-raft-staleness-ms'], /^\d+$/)
    const blocked = gateway.get(`/v1/kv/a?raw&index=${index}`)
    await core.write({ a: '2', 'watched-a': '2' })
    t.equal((await gateway.get('/v1/kv/a?raw&consistent')).body, '2')
    t.equal((await blocked).body, '2')
    await until('the watch has the change', () => follower.changes.length > 0)
    t.equal(await portTakenBy(edge.raftPort + 1), null, 'it has opened no port')
  })

  await t.test(
    'writes travel up from nginx and from its own port, and are never redirected',
    async t => {
      t.equal((await gateway.write({ b: '1' })).status, 200)
      t.equal((await cluster.agent(edge).write({ c: '1' })).status, 200)
      const session = await gateway.ask({ method: 'PUT', path: '/v1/session/create' })
      const path = `/v1/kv/lock?acquire=${JSON.parse(session.body).ID}`
      t.match((await cluster.agent(edge).ask({ method: 'PUT', path, body: 'x' })).body, 'true')
      t.strictSame([await core.read('b'), await core.read('c')], ['1', '1'])
    },
  )

  await t.test(
    'it serves sites and rules, also after a restart of the host without the core',
    async t => {
      const { name: server } = await speaker(t, (_, answer) => answer(200))
      t.equal((await cli(`site set shop.example --no-tls --to ${server}`)).code, 0)
      t.equal((await cli('redirect add shop.example/old /new')).code, 0)
      const statuses = async () =>
        `${await Promise.all(['/', '/old'].map(path => served.status(`http://shop.example${path}`)))}`
      await until('both are active', async () =>
        /^200,30\d$/.test(await statuses().catch(() => '')),
      )
      await core.write({ last: 'before the crash' })
      await cluster.settled()
      await kill(edge)
      await down(cluster.place.directory)
      await up({ ...cluster.place, nodes: [] })
      t.match(await statuses(), /^200,30\d$/)
      t.equal(await gateway.read('last'), 'before the crash')
      t.equal((await gateway.get('/readyz')).status, 200)
      t.equal((await gateway.get('/readyz?max_stale=1h')).status, 503)
      t.match(await gateway.get('/key/last?max_stale=1h'), { status: 503, body: 'TOO_STALE' })
      const impatient = {
        method: 'POST',
        path: '/key',
        body: '{"d":"1"}',
        headers: { Prefer: 'wait=0' },
      }
      t.match(await gateway.ask(impatient), { status: 503, body: /NO_LEADER.*this edge/ })
      const ofConsul = (headers = {}) =>
        gateway.ask({
          method: 'PUT',
          path: '/v1/kv/d',
          headers: { ...impatient.headers, ...headers },
        })
      t.match(await ofConsul({ 'Idempotency-Key': 'one' }), { status: 503, body: /^this edge/ })
      t.match(await ofConsul(), { status: 500, body: /^No cluster leader$/ })
      await up(cluster.place, { settings: { ...CALM, ...COMPACTING } })
      await cluster.settled()
      t.equal((await gateway.write({ d: '1' })).status, 200)
    },
  )

  await t.test('a damaged disk is fetched again, and a setting refuses writes', async t => {
    await stop(edge)
    const file = join(edge.dataDirectory, 'kv.sqlite')
    writeFileSync(file, readFileSync(file).fill(7, 0, 8192))
    writeAgentConfig(seenBy(cluster.place, edge), edge, { tree: { writes: false } })
    await restart(edge)
    await cluster.settled()
    // The voter may append an entry of its own at any time.
    const [ofEdge, ofVoter] = await until('both show the hash of the same index', async () => {
      const chains = (await Promise.all([edge, voter].map(agentStatus))).map(each => each?.chain)
      return chains[0] !== undefined && chains[0].index === chains[1]?.index && chains
    })
    t.strictSame(ofEdge, ofVoter)
    t.equal(await gateway.read('d'), '1')
    for (const client of [gateway, cluster.agent(edge)]) {
      t.match(await client.write({ d: '2' }), { status: 403, body: /READ_ONLY.*tree\.writes/ })
    }
  })

  await longSubtest(
    t,
    'it joins a restored cluster under its name, and serves the certificates',
    async t => {
      const { directory } = cluster.place
      const backup = join(directory, 'backup')
      t.equal((await cli('site set tls.example --redirect https://a.example')).code, 0)
      t.equal((await cli(`backup ${backup}`)).code, 0)
      await down(directory)
      await wipe(voter)
      await addEdge(await restoreCluster(cluster.place, backup), edge.id)
      const untilListed = (text: RegExp) =>
        until(`site list has ${text}`, async () => text.test((await cli('site list')).stdout))
      await untilListed(/tls.example +live .* 2 of 2/)
      const status = (name: string) => served.status(`https://${name}/`).catch(() => null)
      t.equal(await until('the edge has the certificate', () => status('tls.example')), 301)
    },
  )

  await longSubtest(
    t,
    'site remove --keep is refused if an edge would lose the certificate',
    async t => {
      const remove = 'site remove tls.example --keep'
      const warning = /HTTPS for tls.example stops on node1: .* gateway label node1 cert/
      t.match(await cli(remove), { code: 1, stderr: warning })
      t.match(await cli(`${remove} --preview`), { code: 0, stderr: warning })
      t.equal((await cli('gateway label node1 certificates=without-site')).code, 0)
      t.match(await cli(remove), { code: 0, stderr: /^$/ })
    },
  )
})

longTest('another state machine, which lives in memory', async t => {
  const machine = machineOf(join(ROOT, 'agent/examples/2-counter'))
  const cluster = await startCluster(t, { nodes: 1, machine, nginx: false }, CALM)
  const edge = await cluster.addEdge('node1')
  const client = cluster.agent(edge)
  const increment = { method: 'POST', path: '/fsm/counter/increment' }
  t.strictSame([(await client.ask(increment)).body, (await client.ask(increment)).body], ['1', '2'])
  await cluster.settled()
  await kill(edge)
  await down(cluster.place.directory)
  await up({ ...cluster.place, nodes: [] })
  t.equal((await client.get('/fsm/counter/')).body, '2', 'from its own disk')
})
