// tier: rest

/** When probes run, what counts against a backend, and that a check disturbs nothing. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, realpathSync, renameSync, rmSync, symlinkSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { listen } from '../../../src/lib/os/sockets.ts'
import {
  backendHealth,
  type Observation,
  UDP_SILENCE,
} from '../../../src/sites/model/health/backend.ts'
import type { RuleView } from '../../../src/sites/model/rules/kind.ts'
import { type Probe, ProbeScheduler } from '../../../src/sites/pools/checks/scheduler.ts'
import { ThisHost } from '../../../src/sites/pools/local/this-host.ts'
import { PoolMonitor } from '../../../src/sites/pools/pool-monitor.ts'
import { probe } from '../../../src/sites/pools/probe.ts'
import { Rounds, type RoundsOptions } from '../../../src/sites/pools/rounds.ts'
import { checkSchema, poolSchema, type SiteCheck } from '../../../src/sites/pools/schema.ts'
import { SiteRequests } from '../../../src/sites/pools/site-requests.ts'

const OK = 'HTTP/1.1 200 OK\r\n\r\n'

/** A scheduler whose timer fires only in `run`, so that `pause` is like a stopped process. */
function scheduled(): {
  scheduler: ProbeScheduler
  now(): number
  pause(ms: number): void
  run(ms: number): Promise<void>
} {
  let now = 0
  let timer: { at: number; fire: () => void } | null = null
  const after = (ms: number, fire: () => void) => {
    timer = { at: now + ms, fire }
    return () => {}
  }
  return {
    scheduler: new ProbeScheduler({ now: () => now, after }),
    now: () => now,
    pause(ms) {
      now += ms
    },
    async run(ms) {
      for (const end = now + ms; now < end; now += 10) {
        const due = timer
        if (due === null || due.at > now) continue
        timer = null
        due.fire()
        await nextTurn()
      }
    },
  }
}

function probesOf(count: number, run: Probe['run']): Map<string, Probe> {
  const names = Array.from({ length: count }, (_, at) => `s${at}.example`)
  return new Map(names.map(name => [name, { intervalMs: 1_000, spreadBy: name, run }]))
}

async function backend(
  t: Test,
  onConnection: (socket: Socket) => void,
  path?: string,
): Promise<string> {
  const server = createServer(socket => onConnection(socket.on('error', () => {})))
  await listen(server, path === undefined ? { host: '127.0.0.1', port: 0 } : { path })
  t.teardown(() => void server.close())
  return path === undefined ? `127.0.0.1:${(server.address() as AddressInfo).port}` : `unix:${path}`
}

function periodicCheckOf(site: object, path: string): SiteCheck {
  const sites = new Map([['shop.example', { pool: 'shop', ...site }]])
  const rules = { all: ({ name }) => (name === 'site' ? sites : new Map()) } as RuleView
  const check = checkSchema.parse({ path, timeoutMs: 20_000 })
  return new SiteRequests(rules).periodicCheckOf('shop', { check }) as SiteCheck
}

function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
}

t.test('probes are spread over their interval, also after a pause', async t => {
  const { scheduler, now, pause, run } = scheduled()
  let starts: number[] = []
  scheduler.planner()(probesOf(500, async () => void starts.push(now())))
  for (const pauseMs of [0, 10_000]) {
    pause(pauseMs)
    await run(2_000)
    t.equal(scheduler.isBehind, pauseMs > 0)
    starts = []
    await run(5_000)
    t.equal(starts.length, 2_500)
    const largest = Math.max(
      ...[...new Set(starts)].map(at => starts.filter(each => each === at).length),
    )
    t.ok(largest <= 50, `at most ${largest} start together`)
  }
  await run(20_000)
  t.notOk(scheduler.isBehind, 'the agent has caught up')
})

t.test('a planner keeps to its rate, and a slow probe does not run twice', async t => {
  const { scheduler, run } = scheduled()
  const counts = { limited: 0, slow: 0 }
  scheduler.planner(10)(probesOf(100, async () => void counts.limited++))
  const setSlow = scheduler.planner()
  const slow = { intervalMs: 100, run: () => new Promise<void>(() => counts.slow++) }
  for (const version of [1, 2]) {
    setSlow(new Map([['slow', { ...slow, version: [version] }]]))
    await run(10_000)
  }
  counts.limited = 0
  await run(10_000)
  t.strictSame(counts, { limited: 100, slow: 1 })
})

t.test("the agent's own delay does not count against a backend", async t => {
  const address = await backend(t, socket =>
    socket.once('data', () => {
      block(400)
      socket.end(OK)
    }),
  )
  for (const path of ['tcp', '/up']) {
    const result = probe(address, checkSchema.parse({ path, timeoutMs: 300 }), address)
    block(600)
    t.hasStrict(await result, { passed: true }, path)
  }
})

t.test('an agent without free files keeps the verdicts', async t => {
  const pool = poolSchema.parse({
    servers: [{ address: '192.0.2.1:80' }],
    check: { path: '/', fall: 1 },
  })
  const servers = { '192.0.2.1:80': { healthy: true, since: '', detail: 'status 200' } }
  const starved = async () => ({ passed: false, detail: 'EMFILE' })
  for (const stored of [servers, {}])
    t.strictSame(
      (await new PoolMonitor({ servers: stored, names: {} }, starved).runRound(pool)).servers,
      stored,
    )
})

t.test('the head of an HTTP response', async t => {
  let chunks: readonly string[] = []
  const address = await backend(t, socket =>
    socket.once('data', async () => {
      for (const chunk of chunks) {
        socket.write(chunk)
        await nextTurn()
        await nextTurn()
      }
      socket.end()
    }),
  )
  const responses: readonly (readonly [detail: string, ...chunks: string[]])[] = [
    ['status 204', 'HT', 'TP/1.0 204 No Content\r', '\n\r', '\n'],
    ['status 200', 'HTTP/1.1 200\nA: b c\n\nbody'],
    ['status 500', 'HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n', 'HTTP/1.1 500 Error\r\n\r\n'],
    ['the response is not HTTP', 'SSH-2.0-OpenSSH\r\n'],
    ['the response is not HTTP', 'HTTP/1.1 OK\r\n\r\n'],
    ['the response has an invalid header', 'HTTP/1.1 200 OK\r\nA b: c\r\n\r\n'],
    [
      'the response has an invalid header',
      'HTTP/1.1 200 OK\r\nContent-Length: 1\r\nA: b\r\nContent-Length: 2\r\n\r\n',
    ],
    [
      'the headers of the response are too long',
      `HTTP/1.1 200 OK\r\nA: ${'a'.repeat(70_000)}\r\n\r\n`,
    ],
    ['connection closed without a response', 'HTTP/1.1 200 OK\r\n'],
    ['connection closed without a response'],
  ]
  for (const [detail, ...given] of responses) {
    chunks = given
    const check = checkSchema.parse({ path: '/', timeoutMs: 20_000 })
    t.equal((await probe(address, check, address)).detail, detail)
  }
})

t.test('a check runs the PHP release that visitors get', async t => {
  const folder = realpathSync(t.testdir())
  let received = ''
  const address = await backend(t, socket =>
    socket.once('data', data => {
      received = String(data)
      socket.end()
    }),
  )
  const directory = join(folder, 'current')
  const host = new ThisHost(null, [])
  const rootOf = async (options: object): Promise<string | undefined> => {
    await host.probe(
      address,
      periodicCheckOf({ protocol: 'fastcgi', directory, ...options }, '/up'),
      address,
    )
    return /SCRIPT_FILENAME.*?\/(\w+)\/index\.php/.exec(received)?.[1]
  }
  t.equal(await rootOf({}), 'current', 'this host does not have the directory')
  for (const release of ['first', 'second']) {
    mkdirSync(join(folder, release))
    symlinkSync(release, join(folder, 'next'))
    renameSync(join(folder, 'next'), directory)
    t.equal(await rootOf({}), release)
  }
  t.equal(await rootOf({ phpRoot: directory }), 'current', 'nginx does not resolve phpRoot')
})

t.test('the default check wakes no worker of PHP or uWSGI on this host', async t => {
  let connections = 0
  const respond = (socket: Socket): void => {
    connections++
    socket.resume().end(OK)
  }
  const path = join(tmpdir(), `raft-nginx-check-${process.pid}.sock`)
  const addresses = [await backend(t, respond), await backend(t, respond, path)]
  const host = new ThisHost(null, [])
  for (const address of addresses) {
    connections = 0
    for (const protocol of ['fastcgi', 'uwsgi'])
      t.hasStrict(await host.checkBackend(address, periodicCheckOf({ protocol }, 'tcp')), {
        passed: true,
      })
    // The backend accepts in order, so it has counted the others when it responds to this one.
    await host.checkBackend(address, periodicCheckOf({}, '/up'))
    t.equal(connections, 1, address)
  }
  const closed = await host.checkBackend(
    '127.0.0.1:1',
    periodicCheckOf({ protocol: 'fastcgi' }, 'tcp'),
  )
  t.strictSame(closed, { passed: false, detail: 'connection refused' })
})

t.test('the default check of PHP or uWSGI on this host finds a dead or hung one', async t => {
  const folder = mkdtempSync(join(tmpdir(), 'raft-nginx-check-'))
  t.teardown(() => rmSync(folder, { recursive: true }))
  const host = new ThisHost(null, [])
  const detailOf = async (address: string) =>
    (await host.checkBackend(address, periodicCheckOf({ protocol: 'uwsgi' }, 'tcp')))?.detail
  /** Starts a server that never accepts a connection. */
  const hung = async (where: object) => {
    const code = `const server = net.createServer().listen(${JSON.stringify(where)}, () => {
      fs.writeSync(1, String(server.address().port))
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
    })`
    const child = spawn(process.execPath, ['-e', code], { cwd: folder })
    t.teardown(() => void child.kill('SIGKILL'))
    return { child, port: Number((await once(child.stdout, 'data'))[0]) }
  }

  const path = join(folder, 'php.sock')
  const dead = await hung({ path: 'app.sock' })
  dead.child.kill('SIGKILL')
  await once(dead.child, 'exit')
  mkdirSync(join(folder, 'dead'))
  renameSync(join(folder, 'app.sock'), join(folder, 'dead/app.sock'))
  symlinkSync(path, join(folder, 'link.sock'))
  const [{ port }] = await Promise.all([
    hung({ host: '127.0.0.1', port: 0 }),
    hung({ path, backlog: 2 }),
    hung({ path: 'app.sock' }),
  ])
  const becomes = async (address: string, wanted: string): Promise<void> => {
    for (let left = 200; left > 0 && (await detailOf(address)) !== wanted; left--) await pause(100)
    t.equal(await detailOf(address), wanted, address)
  }

  t.equal(await detailOf(`127.0.0.1:${port}`), 'listening', 'no connection waits')
  t.equal(await detailOf(`unix:${folder}/link.sock`), 'listening', 'through a link')
  t.equal(await detailOf(`unix:${folder}/dead/app.sock`), 'connection refused', 'a namesake lives')
  for (const server of [{ path }, { host: '127.0.0.1', port }]) {
    const visitor = connect(server).on('error', () => {})
    t.teardown(() => void visitor.destroy())
  }
  await becomes(`unix:${path}`, 'its queue of connections is full')
  await becomes(`127.0.0.1:${port}`, 'connected')
})

t.test('the probes of a large change do not start at once', async t => {
  let started = 0
  const everyGateway = { probe: async () => [] }
  const run = async () => ({ passed: ++started > 0, detail: 'connected' })
  const rounds = new Rounds({ book: {}, everyGateway, probe: run } as unknown as RoundsOptions)
  const results = Array.from({ length: 200 }, () => rounds.probe(['192.0.2.1:80']))
  await results[0]
  t.ok(started < 100, `${started} have started`)
  t.equal((await Promise.all(results)).flat().length, 200)
})

t.test('the verdict on a backend', async t => {
  const refused = { ok: false, cause: 'connection refused' }
  const passes = { source: 'stored', ok: true, cause: 'status 200' } as const
  const errors = { source: 'requests', ok: false, attempts: 2 } as const
  const rows: readonly (readonly [verdict: string, ...Partial<Observation>[]])[] = [
    ['unobserved: '],
    [`unobserved: ${UDP_SILENCE}`, { ...passes, cause: UDP_SILENCE }],
    ['healthy: status 200', passes, errors],
    ['healthy: status 200', { source: 'stored', ...refused }, { ...passes, source: 'check' }],
    ['failing: connection refused', passes, { source: 'check', ...refused }],
    ['failing: 5 errors in a row', passes, { ...errors, attempts: 5 }],
    ['failing: no response', { ...errors, unanswered: 1 }, { source: 'connect', ok: true }],
    [
      'failing: connection refused',
      { ...errors, unanswered: 1 },
      { source: 'connect', ...refused },
    ],
    ['failing: the request for / fails', errors, { source: 'page', ok: false }],
  ]
  for (const [verdict, ...observations] of rows) {
    const stored = observations.find(({ source }) => source === 'stored')
    const own = observations.filter(each => each !== stored) as Observation[]
    const listed = { healthy: stored?.ok ?? null, detail: stored?.cause ?? '' }
    const { state, cause } = backendHealth(own, listed)
    t.equal(`${state}: ${cause}`, verdict)
  }
})
