// tier: rest

/** From the lines in the traffic logs to tallies. logs.process.ts has the real nginx. */

import {
  appendFileSync,
  mkdtempSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { trafficOptions } from '../../../src/nginx/render/traffic.ts'
import { mendTrafficFiles } from '../../../src/nginx/traffic-logs.ts'
import { TopKCounter } from '../../../src/sites/traffic/collect/busiest.ts'
import { latencyBucketIndex, latencyQuantile } from '../../../src/sites/traffic/collect/latency.ts'
import { Counted } from './counted.ts'
import { line, START } from './lines.ts'

function logsOf(t: Test) {
  const directory = mkdtempSync(join(tmpdir(), 'traffic-'))
  t.teardown(() => rmSync(directory, { recursive: true, force: true }))
  mendTrafficFiles(directory, null)
  const time = { ms: 1000 * START }
  const clock = { wallMs: () => time.ms, now: () => time.ms, every: () => () => {} }
  const counted = new Counted({ directory, clock })
  const log = join(directory, '0.log')
  const rotated = join(directory, '1.log')
  const append = (file: string, text: string): void => {
    appendFileSync(file, text)
    utimesSync(file, time.ms / 1000, time.ms / 1000)
  }
  const write = (...lines: string[]): Promise<void> => {
    append(log, lines.join(''))
    return counted.collector.collect()
  }
  const rotate = (): void => {
    renameSync(log, rotated)
    mendTrafficFiles(directory, null)
    utimesSync(directory, time.ms / 1000, time.ms / 1000)
  }
  return { directory, log, rotated, time, counted, append, write, rotate }
}

t.test('attempts count for their backends, and a request once for its pool', async t => {
  const { counted, write } = logsOf(t)
  const one = { pool: 'web', server: 'a:80', upstreamStatus: '200', header: '0.003' }
  await write(
    line({ ...one, time: '60.000', response: '60.000' }),
    line({ ...one, status: '499', upstreamStatus: '-', header: '-' }),
    line({ ...one, status: '500', upstreamStatus: '500' }),
    line({
      id: 'web next',
      pool: 'web',
      server: 'c:80 : a:80',
      upstreamStatus: '504 : 200',
      header: '- : 0.003',
      response: '2.000 : 9.000',
    }),
    line({ id: 'web web', status: '503', server: 'raft_no_server', upstreamStatus: '502' }),
    line({ status: '503', server: 'raft_no_server', upstreamStatus: '502' }),
    line({ pool: 'web' }),
  )
  t.strictSame([...counted.counts.keys()].sort(), [
    'shop',
    'web>next',
    'web>next c:80',
    'web>web',
    'web>web a:80',
  ])
  t.hasStrict(Object.fromEntries(counted.counts), {
    shop: { requests: 7, statuses: [0, 3, 0, 1, 3], errors: 3, failed: 0, bytesIn: 560 },
    'web>web': { requests: 5, errors: 2, bytesOut: 5000, latencyMs: 3 + 4 + 3 + 2003 + 4 },
    'web>web a:80': { requests: 4, statuses: [0, 2, 0, 1, 1], errors: 1, failed: 0, latencyMs: 13 },
    'web>next c:80': { requests: 1, failed: 1, latencyMs: 2000 },
  })
})

t.test('refusals, texts, and what is no latency', async t => {
  const { counted, write } = logsOf(t)
  await write(
    line({ status: '503', rule: 'maintenance', id: 'site:shop', time: '0.000' }),
    line({ status: '301', rule: 'redirect', id: '/old', path: '/\\xC3\\xA9\\x22', time: '0.000' }),
    line({ bytesOut: '5000000000', time: '90.000', address: '2001:db8::1' }),
    line({ status: '408', path: '', bytesIn: '0', time: '60.000' }),
    line({ bytesIn: '0', path: '/of-a-subrequest' }),
    line({ site: '' }),
    line({ site: '', status: '401' }),
    line({ site: '', status: '403', server: 'a:80', upstreamStatus: '403' }),
  )
  t.hasStrict(counted.counts.get('shop'), {
    requests: 4,
    errors: 0,
    latency: [4],
    bytesOut: 5_000_003_000,
  })
  t.strictSame(Object.fromEntries(counted.texts), {
    'shop maintenance site:shop': 1,
    'shop /': 2,
    'shop /é"': 1,
    'shop 192.0.2.1': 3,
    'shop 2001:db8::1': 1,
    '_ /': 3,
    '_ 192.0.2.1': 3,
    '_ login ': 1,
  })
})

t.test('a log is emptied only while nginx pauses, and only when its lines are stored', async t => {
  const { counted, write, log, time } = logsOf(t)
  const many = line().repeat(20_000)
  await write(many, line().slice(0, 30))
  t.equal(counted.requests('shop'), 20_000, 'half a line waits')
  counted.isStoring = false
  await write(line().slice(30))
  t.equal(counted.collector.wantsRelease, false)
  time.ms += 1_000
  await counted.collector.collect()
  t.equal(counted.collector.wantsRelease, true)
  t.equal(statSync(log).size, many.length + line().length)
  await counted.start().collect()
  t.equal(statSync(log).size, 0)
  counted.start()
  await write(line({}, START + 10).repeat(30_000))
  t.strictSame([counted.requests('shop'), counted.gaps], [50_001, []])
})

t.test('without a compiler, a busy log is emptied before it reaches its limit', async t => {
  const { counted, write, log, directory } = logsOf(t)
  const count = Math.ceil(trafficOptions(directory).logBytesMax / 4 / line().length)
  await write(line().repeat(count))
  t.equal(statSync(log).size, count * line().length)
  await write(line().repeat(count))
  t.equal(statSync(log).size, 0)
  await write(line({}, START + 1))
  t.strictSame([counted.requests('shop'), counted.gaps], [2 * count + 1, []])
})

t.test('a rotation loses no line, and counts none twice', async t => {
  for (const moment of ['between reads', 'during a read', 'while no agent runs', 'in the open']) {
    const { counted, append, write, rotate, directory, log, rotated, time } = logsOf(t)
    await write(line().repeat(10))
    append(log, line().repeat(10_000))
    if (moment === 'in the open') renameSync(log, rotated)
    const reading = /during|open/.test(moment) && counted.collector.collect()
    if (moment === 'in the open') mendTrafficFiles(directory, null)
    else rotate()
    await reading
    if (moment === 'while no agent runs') counted.start()
    // One worker has not reopened the log yet, and then the disk was full.
    append(rotated, line() + line().slice(0, 30))
    await write(line({}, START + 1))
    t.not(statSync(rotated).size, 0)
    time.ms += 1_000
    await counted.collector.collect()
    await counted.start().collect()
    t.strictSame(
      [counted.requests('shop'), counted.gaps, counted.collector.problem, statSync(rotated).size],
      [10_012, [], null, 0],
      moment,
    )
  }
})

t.test('lost lines become gaps', async t => {
  const { counted, write, log, time, directory } = logsOf(t)
  await write(line({}, START + 1), line().slice(0, 40), line({}, START + 5), line({}, START + 9))
  t.strictSame(counted.gaps.splice(0), [{ from: START, to: START + 9 }], 'a full disk')
  time.ms += 11_000
  await counted.collector.collect()

  writeFileSync(log, `#${START + 70}000\n`)
  counted.start()
  await write(line({}, START + 70).repeat(9))
  t.strictSame(
    counted.gaps.splice(0),
    [{ from: START + 10, to: START + 70 }],
    'nginx has emptied it',
  )

  rmSync(directory, { recursive: true })
  await counted.start().collect()
  t.match(counted.collector.problem, /ENOENT.*traffic-/)
  mendTrafficFiles(directory, null)
  utimesSync(directory, START + 100, START + 100)
  await write(line({}, START + 101))
  t.strictSame(counted.gaps, [{ from: START + 10, to: START + 100 }], 'a reboot')
  writeFileSync(log, line({}, START + 101).slice(0, 20))
  await write('\n')
  await write(line({}, START + 102))
  t.equal(counted.gaps.length, 2, 'a power failure')
  t.strictSame([counted.requests('shop'), counted.collector.problem], [13, null])
})

t.test('a frequent text is found among any number of others', async t => {
  const busiest = new TopKCounter(10)
  for (let at = 0; at < 50_000; at++) {
    busiest.add(`/${at}`)
    if (at % 4 === 0) busiest.add('/always')
    if (at >= 40_000 && at % 2 === 0) busiest.add('/late')
  }
  t.strictSame(Object.fromEntries(busiest.top(2)), { '/always': 12_500, '/late': 5_000 })
  t.ok(busiest.top(100).length <= 20)
})

t.test('a quantile is off by less than a sixth', async t => {
  const errors = Array.from({ length: 2_000 }, (_, at) => {
    const ms = at < 200 ? at : 50 * at
    const buckets = Array<number>(92).fill(0)
    buckets[latencyBucketIndex(ms)] = 100
    return Math.abs((latencyQuantile(0.99, buckets) ?? Number.NaN) - ms) / Math.max(1, ms)
  })
  t.ok(Math.max(...errors) < 1 / 6)
  t.equal(latencyQuantile(0.5, []), null)
})
