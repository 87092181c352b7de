/** The client and `/v1/fleet` on a real cluster. `--long` kills thirty times instead of twice. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import t, { type Test } from 'tap'
import { judgeLocks } from '../../../../scripts/faults/mixed/locks.ts'
import { judgeWatches } from '../../../../scripts/faults/mixed/watches.ts'
import { agentUrl, type NodePlace, ROOT } from '../../../../scripts/lib/layout.ts'
import { machineOf } from '../../../../scripts/lib/machine-path.ts'
import { kill, killGateway, start } from '../../../../scripts/lib/operations.ts'
import { until } from '../../../../scripts/lib/until.ts'
import type definition from '../../../examples/4-seats/seats.ts'
import { type Client, connect } from '../../../src/sdk/client/client.ts'
import type { Fleet, FleetHistory } from '../../../src/sites/status/fleet-types.ts'
import { CLIENT_EXAMPLES } from '../../docs/source-examples.ts'
import { judge } from '../../raft/simulation/linearizability.ts'
import { longTest } from '../../tier.ts'
import { startCluster, type TestCluster } from '../../whole-cluster/harness.ts'
import { BUNDLE, EXAMPLES, runExample } from './examples.ts'
import { losingAnswers, Workload } from './workload.ts'

t.setTimeout(600_000)

const KILLS = process.argv.includes('--long') ? 30 : 2
const PATIENT = { timeoutMs: 90_000 }

t.test('the built client is one small file', async t => {
  const code = readFileSync(BUNDLE, 'utf8')
  t.ok(gzipSync(code).length < 15_000)
  // `certificates.import` is a method, and its route ends with the word.
  const rest = code.replace(/\bimport\([^()]*\)\{|\/import"/g, '')
  t.equal(rest.match(/\b(?:import|require|process|Buffer)\b/g), null)
})

t.test('three nodes', async t => {
  const cluster = await startCluster(t, { peers: 'tls' })
  const store = connect(cluster.gateways, PATIENT)
  await t.test('the examples print what the page says', async t => {
    t.equal(EXAMPLES.length, 11)
    for (const example of EXAMPLES.slice(0, -2)) await runExample(t, example, cluster.gateways)
  })
  await t.test('so do those in the comments of the types', async t => {
    t.equal(CLIENT_EXAMPLES.length, 4)
    for (const example of CLIENT_EXAMPLES) await runExample(t, example, cluster.gateways)
  })
  await t.test('keys, bytes and flags come back as they were written', t => checkValues(t, store))
  await t.test('a lock is waited for, and its loss is signalled', t => checkLock(t, store))
  await t.test('the histories hold while leaders are killed', t => checkKills(t, cluster))
  await t.test('the fleet shows what has happened', t => checkFleet(t, cluster))
})

longTest('the example with the short form', async t => {
  const machine = machineOf(join(ROOT, 'agent/examples/4-seats/seats.ts'))
  const { gateways } = await startCluster(t, { nodes: 1, machine })
  await runExample(t, EXAMPLES.at(-2) ?? '', gateways)
  const seats = connect(gateways, PATIENT).machine<typeof definition>('seats')
  const taken = seats('POST /reserve', { json: { seat: 'a1', who: 'joker' } })
  await t.rejects(taken, { status: 422, code: 'TAKEN', inDoubt: false })
  const nameless = seats('POST /reserve', { json: { seat: 'a2', who: '' } })
  await t.rejects(nameless, { status: 400, errors: [{ field: 'who' }] })
  const release = () => seats('POST /release', { json: { seat: 'a1' }, idempotencyKey: 'once' })
  t.strictSame([await release(), await release()], [true, true])
})

longTest('the example with a state machine', async t => {
  const machine = machineOf(join(ROOT, 'agent/examples/3-queue/queue.ts'))
  const { gateways } = await startCluster(t, { nodes: 1, machine })
  await runExample(t, EXAMPLES.at(-1) ?? '', gateways)
})

async function checkValues(t: Test, store: Client): Promise<void> {
  const key = 'odd//ä ?#%2F+&"Flags":12345678901234567'
  const flags = 2n ** 64n - 1n
  const bytes = Uint8Array.from({ length: 300_000 }, (_, at) => at)
  const { index } = await store.put(key, bytes, { flags })
  const entry = await store.get(key)
  t.strictSame([entry?.key, entry?.flags], [key, flags])
  t.equal(Buffer.compare(entry?.bytes ?? Buffer.alloc(0), bytes), 0)
  await store.txn([{ verb: 'set', key, value: '\uFEFFa', flags }])
  for await (const { changes } of store.watch(key, { since: index })) {
    t.hasStrict(changes, [{ op: 'set', key, value: '\uFEFFa', flags }])
    break
  }
  t.equal(await store.delete(key, { cas: 1 }), null)
  await t.rejects(store.cas(key, '', undefined as never), { name: 'ClientError', status: 400 })
}

async function checkLock(t: Test, store: Client): Promise<void> {
  const options = { ttlMs: 120_000 }
  const first = await store.lock('job', options)
  await t.rejects(store.lock('job', { signal: AbortSignal.timeout(200) }), { name: 'TimeoutError' })
  const waiting = store.lock('job', options)
  await store.delete('job')
  const second = await waiting
  await until('the first holder is told', () => first.signal.aborted)
  t.equal(first.signal.reason.code, 'LOCK_LOST')
  t.ok(second.token > first.token)
  t.equal((await store.txn([first.guard])).ok, false)
  await first.release()
  t.equal((await store.txn([second.guard])).ok, true, 'a former holder releases nothing')
  await second.release()
  t.equal((await store.get('job'))?.session, null)
}

async function checkKills(t: Test, cluster: TestCluster): Promise<void> {
  const clients = [cluster.gateways, cluster.nodes.map(agentUrl)].flatMap(urls =>
    urls.map((_, at) =>
      connect([...urls.slice(at), ...urls.slice(0, at)], { ...PATIENT, fetch: losingAnswers() }),
    ),
  )
  const store = connect(cluster.gateways, PATIENT)
  const { index } = await store.list('r/')
  const load = new Workload()
  t.teardown(() => {
    load.isRunning = false
  })
  const watching = clients.map((client, at) => load.watch(client, `watcher${at}`, index))
  const working = [
    ...clients.map((client, at) => load.useRegisters(client, `writer${at}`)),
    ...clients.slice(2, 4).map((client, at) => load.useLock(client, `holder${at}`)),
  ]
  const progress = (): Promise<void> => {
    const writes = load.acknowledged.length + 30
    const locks = load.guarded.length + 2
    return until(
      'the clients go on',
      () => load.acknowledged.length >= writes && load.guarded.length >= locks,
      90_000,
    )
  }
  for (let round = 0; round < KILLS; round++) {
    await progress()
    const leader = await cluster.leader()
    await kill(leader)
    await progress()
    await start(cluster.place, leader)
  }
  load.isRunning = false
  await Promise.all(working)
  await store.put('r/end', '')
  await Promise.all(watching)
  t.comment(`${load.operations.length} operations, ${load.acquisitions.length} locks`)
  t.strictSame(judge(load.operations), { kind: 'linearizable' })
  t.strictSame(judgeLocks(load.acquisitions, load.guarded), [])
  t.strictSame(judgeWatches(load.watchers, load.acknowledged), [])
  t.strictSame(load.wrong, [])
  for (const { seen } of load.watchers)
    t.equal(seen.size, load.acknowledged.length, 'each write took effect once')
}

async function checkFleet(t: Test, cluster: TestCluster): Promise<void> {
  const [own, second, third] = cluster.nodes as [NodePlace, NodePlace, NodePlace]
  for (const gateway of cluster.gateways) await connect(gateway, PATIENT).put('counted', '')
  const events = connect(agentUrl(own), PATIENT).events('/v1/fleet/events', {
    signal: AbortSignal.timeout(120_000),
  })
  t.teardown(() => events.return())
  const next = async <Data>(name: string, check: (data: Data) => boolean): Promise<Data> => {
    for (;;) {
      const { done, value } = await events.next()
      if (done) throw new Error(`no event ${name} with ${check}`)
      if (value.event === name && check(JSON.parse(value.data))) return JSON.parse(value.data)
    }
  }
  const { marks, hosts } = await next<FleetHistory>(
    'history',
    ({ gateways, incomplete }) =>
      incomplete.length === 0 &&
      cluster.nodes.every(({ id }) =>
        gateways.find(({ name }) => name === id)?.writes.some(Boolean),
      ),
  )
  t.strictSame(
    hosts.map(({ name }) => name),
    ['127.0.0.1'],
  )
  t.ok(marks.filter(({ kind }) => kind === 'restart').length >= 3)
  t.ok(marks.some(({ kind }) => kind === 'election'))
  await next<Fleet>('fleet', ({ members }) =>
    members.every(({ lag, status }) => lag === 0 && status?.nginx === 'up' && status.disk !== null),
  )
  await killGateway(second)
  await next<Fleet>('fleet', ({ members }) => members[1]?.status?.nginx === 'down')
  await Promise.all([kill(second), kill(third)])
  const { problems } = await next<Fleet>(
    'fleet',
    ({ leader, members }) => !leader && members.filter(({ status }) => status).length === 1,
  )
  t.match(problems[0], { alert: 'RaftNginxNoLeader', detail: '1 of 3 voters answer' })
  t.strictSame(
    problems.filter(({ alert }) => alert === 'RaftNginxAgentDown').map(({ node }) => node),
    [second.id, third.id],
  )
}
