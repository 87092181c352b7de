// tier: long
// runs: alone, network
// It runs four clusters at once, and an election during a load ends a benchmark.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t from 'tap'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { childrenOf, commandLine, processIds } from '../../../scripts/lib/processes.ts'

const BENCH = join(ROOT, 'scripts/bench')

t.setTimeout(330_000)

const SHORT = 'disk,failover,watchers'

interface Ended {
  readonly code: number | null
  readonly stdout: string
  readonly stderr: string
}

function bench(args: readonly string[]): Promise<Ended> {
  return new Promise(resolve => {
    const child = spawn(BENCH, [...args])
    const out = { stdout: '', stderr: '' }
    child.stdout.on('data', chunk => {
      out.stdout += chunk
    })
    child.stderr.on('data', chunk => {
      out.stderr += chunk
    })
    child.once('close', code => resolve({ code, ...out }))
  })
}

/** Processes whose command line contains a path below this directory. */
function serversIn(folder: string): number[] {
  return processIds().filter(pid => pid !== process.pid && commandLine(pid).includes(`${folder}/`))
}

t.test('a short run prints its results as JSON and leaves nothing behind', async t => {
  const data = mkdtempSync(join(tmpdir(), 'raft-nginx-bench-'))
  t.teardown(() => rmSync(data, { recursive: true, force: true }))
  const load = ['--loads', 'writes,linearizable-reads', '--concurrency', '8', '--keys', '200']
  // Longer than a slow fsync, so that some writes complete within the measured time.
  const size = ['--seconds', '1', '--repetitions', '1', '--failovers', '1', '--scenarios', SHORT]
  const place = ['--data', data, '--base-port', '27100', '--etcd', '/nonexistent/etcd']
  const args = ['--targets', 'agent-pipelined,agent,etcd', ...load, ...size, ...place]
  const { code, stdout, stderr } = await bench([...args, '--json'])
  t.equal(code, 0, stderr)
  const report = JSON.parse(stdout.trimEnd().split('\n').at(-1) ?? '')
  t.match(report.machine, { cores: Number, memoryGiB: Number, fdatasyncUs: Number })
  t.equal(report.peers, 'tls', 'as after init')
  t.match(report.versions, { node: process.version, commit: String })
  const points = report.results.filter((result: { load?: string }) => result.load !== undefined)
  t.same(
    points.map((one: { load: string; target: string }) => `${one.load}/${one.target}`),
    [
      'writes/agent-pipelined',
      'writes/agent',
      'linearizable-reads/agent-pipelined',
      'linearizable-reads/agent',
    ],
  )
  for (const point of points) {
    t.equal(point.errors, 0, point.firstError)
    t.ok(point.perSecond > 0 && point.p99Ms >= point.p50Ms && point.serverCpuUs > 0)
  }
  const others = report.results.slice(points.length)
  const ours = { target: 'raft-nginx', times: 1 }
  t.match(
    others.filter(({ target }: { target: string }) => target !== 'disk'),
    [
      { ...ours, scenario: 'failover', unit: 'ms' },
      { ...ours, scenario: 'watchers-p50', unit: 'ms' },
      { ...ours, scenario: 'watchers-p99', unit: 'ms' },
      { ...ours, scenario: 'watchers-cpu', unit: 'µs' },
    ],
  )
  t.same(report.failed, [])
  t.same(report.ratios, {}, 'no ratios without another store')
  t.match(report.skipped, [{ what: 'etcd', reason: /nonexistent/ }])
  t.same(readdirSync(data), [], 'its data was deleted')
  t.same(serversIn(data), [], 'its servers were stopped')
})

t.test("nginx's own limits are measured without errors", async t => {
  const data = mkdtempSync(join(tmpdir(), 'b-'))
  t.teardown(() => rmSync(data, { recursive: true, force: true }))
  const load = ['--loads', 'writes,local-reads', '--concurrency', '4', '--keys', '20']
  const size = [
    '--seconds',
    '0.3',
    '--repetitions',
    '1',
    '--scenarios',
    '',
    '--value-bytes',
    '3000',
  ]
  const place = ['--data', data, '--base-port', '27100', '--json']
  const { stdout } = await bench([
    '--targets',
    'nginx-answer,nginx-file',
    ...load,
    ...size,
    ...place,
  ])
  t.match(JSON.parse(stdout.trimEnd().split('\n').at(-1) ?? '').results, [
    { load: 'writes', target: 'nginx-answer', errors: 0 },
    { load: 'local-reads', target: 'nginx-answer', errors: 0 },
    { load: 'local-reads', target: 'nginx-file', errors: 0 },
  ])
  t.same(serversIn(data), [], 'its servers were stopped')
})

t.test('scale prints its table and leaves nothing behind', async t => {
  const data = mkdtempSync(join(tmpdir(), 'b-'))
  t.teardown(() => rmSync(data, { recursive: true, force: true }))
  const { code, stdout, stderr } = await bench([
    'scale',
    '--keys',
    '1000',
    '--data',
    data,
    '--base-port',
    '27100',
  ])
  t.equal(code, 0, stderr)
  t.match(stdout, /\| new member, s +\| +[\d.]+ \|/)
  t.same([readdirSync(data), serversIn(data)], [[], []])
})

t.test('sites measures its rows, checks their rules, and leaves nothing behind', async t => {
  const data = mkdtempSync(join(tmpdir(), 'b-'))
  t.teardown(() => rmSync(data, { recursive: true, force: true }))
  const rows = [
    '--only',
    'ordinary,sticky,bans',
    '--load-seconds',
    '0.3',
    '--seconds',
    '0.3',
    '--entries',
    '10',
    '--no-rivals',
  ]
  const { stdout, stderr } = await bench(['sites', ...rows, '--data', data, '--base-port', '27100'])
  t.equal(
    stdout.match(/\| sticky sessions +\| +\d+\.\d\d \| +≤ 1.25 \|/g)?.length,
    2,
    stdout + stderr,
  )
  t.match(stdout, /\| proxy, workers alone, at ordinary load +\| +\d+\.\d\d \| +≤ 1.15 \|/)
  t.match(stdout, /\| these rules while a ban [^|]+\| +\d+\.\d\d \|/)
  t.same([readdirSync(data), serversIn(data)], [[], []])
})

t.test('footprint measures memory and growth, and leaves nothing behind', async t => {
  const data = mkdtempSync(join(tmpdir(), 'b-'))
  t.teardown(() => rmSync(data, { recursive: true, force: true }))
  const parts = ['--only', 'memory,growth', '--sites', '2', '--seconds', '0.3']
  const { stdout, stderr } = await bench([
    'footprint',
    ...parts,
    '--data',
    data,
    '--base-port',
    '27100',
  ])
  t.match(stdout, /\| of each old worker, MiB +\| +[\d.]+ \| +≤ 10 \|/, stderr)
  t.match(stdout, /\| memory of the compiler, MiB +\| +[\d.]+ \|/)
  t.same([readdirSync(data), serversIn(data)], [[], []])
})

t.test('a small tree of edges is measured', async t => {
  const data = mkdtempSync(join(tmpdir(), 'raft-nginx-bench-'))
  t.teardown(() => rmSync(data, { recursive: true, force: true }))
  const size = '--sizes 4 --hosts 1 --sites 2 --seconds 2'
  const { stdout, stderr } = await bench([
    'edges',
    ...size.split(' '),
    '--data',
    data,
    '--base-port',
    '27100',
  ])
  t.match(stdout, /\| the leader's bytes, against no edges +\| +\d\.\d\d \|/, stderr)
  t.same([readdirSync(data), serversIn(data)], [[], []])
})

t.test('machines measures a state, and leaves nothing behind', async t => {
  const data = mkdtempSync(join(tmpdir(), 'raft-nginx-bench-'))
  t.teardown(() => rmSync(data, { recursive: true, force: true }))
  const size = '--only state --megabytes 1 --times 1'
  const place = ['--data', data, '--base-port', '27100']
  const { stdout, stderr } = await bench(['machines', ...size.split(' '), ...place])
  t.match(stdout, /\| state +\| +1 MB \|/, stderr)
  t.match(stdout, /\| a rebuild after a throw, ms +\| +[1-9][\d,]* \|/)
  t.match(stdout, /\| failed requests +\| +0 \|/)
  t.same([readdirSync(data), serversIn(data)], [[], []])
})

t.test('overload follows redirects, prints its table, and leaves nothing behind', async t => {
  const data = mkdtempSync(join(tmpdir(), 'b-'))
  t.teardown(() => rmSync(data, { recursive: true, force: true }))
  const size = '--through follower-redirect --seconds 1 --base-port 27100'
  const { code, stdout, stderr } = await bench(['overload', ...size.split(' '), '--data', data])
  t.equal(code, 0, stderr)
  t.match(stdout, /\| refused, of as many commands of a machine +\| +[\d,]+ \|/)
  const { capacity } = JSON.parse(stdout.trimEnd().split('\n').at(-1) ?? '')
  t.ok(capacity.goodput > 0, 'the figures of a single way are at the top level')
  t.equal(capacity.byStatus[307], undefined)
  t.same([readdirSync(data), serversIn(data)], [[], []])
})

t.test('no write between distant members is quicker than their round trip', async t => {
  const data = mkdtempSync(join(tmpdir(), 'b-'))
  t.teardown(() => rmSync(data, { recursive: true, force: true }))
  const size = '--targets gateway --scenarios distant --repetitions 1 --base-port 27100 --json'
  const { code, stdout, stderr } = await bench([...size.split(' '), '--loads', '', '--data', data])
  t.equal(code, 0, stderr)
  const { results } = JSON.parse(stdout.trimEnd().split('\n').at(-1) ?? '')
  t.match(results, [{ scenario: 'distant-writes' }, { scenario: 'distant-commands' }])
  for (const { median } of results) t.ok(median > 0 && median <= 64 / 0.05, `${median} a second`)
  t.same([readdirSync(data), serversIn(data)], [[], []])
})

t.test('Ctrl-C stops all processes of a benchmark', async t => {
  const data = mkdtempSync(join(tmpdir(), 'raft-nginx-bench-'))
  t.teardown(() => rmSync(data, { recursive: true, force: true }))
  const targets = ['--targets', 'agent,nginx-file', '--loads', 'local-reads', '--keys', '200']
  const place = ['--data', data, '--base-port', '27100', '--scenarios', '']
  const child = spawn(BENCH, [...targets, ...place, '--seconds', '30'], { detached: true })
  const { pid = 0 } = child
  let stderr = ''
  child.stderr.on('data', chunk => {
    stderr += chunk
  })
  const ended = once(child, 'close')
  const said = new Promise<string>(resolve => {
    child.stdout.once('data', () => resolve('output'))
  })
  t.equal(await Promise.race([said, ended]), 'output', stderr)
  let servers: number[] = []
  // three agents, four nginx processes with their workers, and the load generator
  while (servers.length < 12) {
    servers = childrenOf(pid).flatMap(each => [each, ...childrenOf(each)])
    await sleep(20)
  }
  process.kill(-pid, 'SIGINT')
  t.same(await ended, [130, null])
  // Killed processes need a moment to exit. Forgotten ones would run until this test times out.
  while (servers.some(each => processIds().includes(each) && commandLine(each) !== ''))
    await sleep(20)
  t.same(readdirSync(data), [])
})

t.test('an unknown target is rejected before anything starts', async t => {
  const { code, stderr } = await bench(['--targets', 'oracle'])
  t.equal(code, 2)
  t.match(stderr, /--targets: oracle is not one of/)
})
