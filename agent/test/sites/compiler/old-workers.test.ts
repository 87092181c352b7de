// tier: rest

/** Which old workers are retired. old-workers.process.ts has a real nginx. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { endOldWorker, memoryOf, timesOf } from '../../../src/nginx/nginx-processes.ts'
import {
  gatewayText,
  withResizedCounters,
} from '../../../src/sites/compiler/output/gateway-config.ts'
import {
  FINISH_MS,
  NOTICE_MS,
  OldWorkers,
} from '../../../src/sites/compiler/process/old-workers.ts'
import { isWorthShowing, notesOf, statusFields } from '../../../src/sites/model/gateways/state.ts'
import { SETTLED } from './reports.ts'

const MIB = 1024 * 1024
const MASTER = 1

/** Each has 30 MiB, and the lower id is the older one. */
function fakeWorkers(
  hostMb = 8_192,
  servingMb = 50,
  availableMb = 0,
): { workers: OldWorkers; ended: number[] } {
  const ended: number[] = []
  const workers = new OldWorkers({
    startOf: pid => pid,
    bytesOf: () => 30 * MIB,
    servingBytesOf: () => servingMb * MIB,
    hostBytes: () => hostMb * MIB,
    availableBytes: () => availableMb * MIB,
    end: (_, { pid }) => ended.push(pid) > 0,
  })
  return { workers, ended }
}

function retire(workers: OldWorkers, limitMb: number, now: number): string | null {
  const surplus = workers.surplus(MASTER, limitMb, now)
  return surplus && workers.retire(MASTER, surplus, now)
}

t.test('only the oldest beyond the bound are retired, each once', async t => {
  const { workers, ended } = fakeWorkers()
  workers.update([12, 11], 0)
  workers.update([14, 12, 11, 13], 1_000)
  t.equal(workers.surplus(MASTER, 120, 1_000), null)
  t.equal(workers.surplus(MASTER, 60, 1_000)?.retirableAt, FINISH_MS)
  t.equal(
    workers.surplus(MASTER, 59, 1_000)?.retirableAt,
    1_000 + FINISH_MS,
    'may finish its requests',
  )
  t.match(retire(workers, 60, 9_000), /^retired old workers of nginx \(12, 11\).* 60 MiB/)
  t.strictSame(ended, [12, 11])
  workers.update([11, 13, 14], 9_100)
  t.equal(
    workers.surplus(MASTER, 60, 9_100),
    null,
    'one that is slow to exit costs no other its clients',
  )
})

t.test('by default they get a quarter of the memory, unless a reload needs it', async t => {
  const surplusOf = (count: number, hostMb: number, servingMb: number, limitMb?: number) => {
    const { workers } = fakeWorkers(hostMb, servingMb)
    workers.update([...Array(count).keys()], 0)
    const surplus = workers.surplus(MASTER, limitMb, 0)
    return surplus && [surplus.limitMb, surplus.workers.length, surplus.blocksReload]
  }
  t.strictSame(surplusOf(9, 1_024, 110), [256, 1, false])
  t.equal(surplusOf(4, 512, 50), null)
  t.strictSame(surplusOf(4, 512, 110), [36, 3, true], 'on a small host with many sites')
  t.strictSame(surplusOf(1, 512, 200), [0, 1, true])
  t.equal(surplusOf(4, 512, 110, 120), null, 'the setting comes first')
})

t.test('they get up to half while that memory is free', async t => {
  const surplusOf = (count: number, availableMb: number) => {
    const { workers } = fakeWorkers(512, 50, availableMb)
    workers.update([...Array(count).keys()], 0)
    return workers.surplus(MASTER, undefined, 0)?.workers.length ?? 0
  }
  t.equal(surplusOf(8, 170), 0)
  t.equal(surplusOf(8, 140), 1, 'a reload needs 100 MiB, and an eighth stays free')
  t.equal(surplusOf(9, 200), 1)
})

t.test('their number is bounded too', async t => {
  const { workers, ended } = fakeWorkers()
  workers.update([...Array(258).keys()], 0)
  retire(workers, 1e7, FINISH_MS)
  t.strictSame(ended, [1, 0])
})

t.test('status tells of it for an hour, and not as a problem', async t => {
  const { workers } = fakeWorkers()
  workers.update([11, 12, 13], 0)
  t.equal(workers.notice(0), null)
  retire(workers, 60, 10_000)
  retire(workers, 30, 20_000)
  const status = statusFields([workers.notice(20_000) ?? []].flat())
  t.hasStrict(status, { waiting: '', problem: '' })
  const report = { ...SETTLED, ...status, state: 'none' }
  t.ok(isWorthShowing(report))
  t.match(notesOf(report).join(), /^2 old workers of nginx were retired.*rules\.old_workers_mb/)
  t.equal(workers.notice(20_000 + NOTICE_MS), null)
})

async function childNamed(t: Test, argv0: string) {
  const child = spawn('cat', { argv0 })
  t.teardown(() => void child.kill())
  child.stdin.write('running')
  await once(child.stdout, 'data')
  const pid = child.pid as number
  return { child, pid, startedAt: timesOf(pid)?.startedAt ?? 0 }
}

t.test('no process gets the signal but an old worker of this master', async t => {
  const accepting = await childNamed(t, 'nginx: worker process')
  t.equal(endOldWorker(process.pid, accepting.pid, accepting.startedAt), false)
  const { child, pid, startedAt } = await childNamed(t, 'nginx: worker process is shutting down')
  t.ok(memoryOf(pid) > 0)
  t.equal(endOldWorker(accepting.pid, pid, startedAt), false, 'of another master')
  t.equal(endOldWorker(process.pid, pid, startedAt - 10), false, 'with the id of an earlier one')
  t.equal(endOldWorker(process.pid, pid, startedAt), true)
  t.strictSame(await once(child, 'exit'), [null, 'SIGTERM'])
  t.equal(memoryOf(pid), 0)
})

t.test('every limit_conn zone of the sites can be reset', async t => {
  const resized = (line: string): string =>
    gatewayText(
      withResizedCounters({
        nameSizes: '',
        http: [line],
        shared: {},
        servers: [],
        sizesVariables: false,
      }),
      new Map(),
    )
  t.equal(resized('limit_conn_zone $a zone=b:8m;\n'), 'limit_conn_zone $a zone=b:8196k;\n')
  t.equal(resized('limit_conn_zone $a zone=b:1M;'), 'limit_conn_zone $a zone=b:1028k;')
  t.equal(resized('limit_conn_zone $a zone=b:65536;'), 'limit_conn_zone $a zone=b:68k;')
  const shared = { 'stream-sites.conf': 'limit_conn_zone $a zone=b:8m;' }
  t.strictSame(
    withResizedCounters({ http: [], servers: [], sizesVariables: false, shared }).shared,
    { 'stream-sites.conf': 'limit_conn_zone $a zone=b:8196k;' },
    'those of TCP and UDP sites too',
  )
  const folder = join(import.meta.dirname, 'fixtures')
  const zones = readdirSync(folder)
    .filter(name => name.endsWith('.conf'))
    .flatMap(name => readFileSync(join(folder, name), 'utf8').split('\n'))
    .filter(line => line.trimStart().startsWith('limit_conn_zone'))
  t.ok(zones.length > 0)
  t.strictSame(
    zones.filter(line => resized(line) === line),
    [],
  )
})
