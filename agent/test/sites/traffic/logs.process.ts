// runs: oldest-nginx-in-long

/** The traffic logs of a real nginx, with a real compiler. The collector runs in the test. */
import { once } from 'node:events'
import {
  existsSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import http from 'node:http'
import type { AddressInfo } from 'node:net'
import { connect } from 'node:net'
import t, { type Test } from 'tap'
import { gatewayErrorLog, gatewayPid } from '../../../../scripts/lib/gateway-server.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { TRAFFIC_LINES, trafficLogs } from '../../../src/nginx/traffic-logs.ts'
import { latencyQuantile } from '../../../src/sites/traffic/collect/latency.ts'
import { longSubtest } from '../../tier.ts'
import { signalProcess } from '../../whole-cluster/harness.ts'
import { type Gateway, renderedGateway } from '../compiler/gateway.ts'
import { Counted } from './counted.ts'

t.setTimeout(300_000)

const TRAFFIC = 'include snippets/raft-nginx/traffic.conf;'
const DEAD = '127.0.0.1:1'
const STREAM_MS = 1_500
const LOG_BYTES_MAX = 2_000_000

function edit(file: string, change: (text: string) => string): void {
  writeFileSync(file, change(readFileSync(file, 'utf8')))
}

async function startOrigin(t: Test): Promise<string> {
  const server = http.createServer(({ url }, response) => {
    response.write('page')
    setTimeout(() => response.end(), url === '/stream' ? STREAM_MS : 0)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close().closeAllConnections())
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

/** As nginx.org's packages have it: a server in conf.d comes before our http level. */
function writeConfiguration(gateway: Gateway): void {
  const listen = `listen unix:${gateway.path('s')};`
  const pool = 'set $raft_pool $arg_pool; include snippets/raft-nginx/pool.conf;'
  writeFileSync(
    gateway.path('conf.d/default.conf'),
    `server { ${listen} server_name *.shop.example; ${TRAFFIC} include snippets/raft-nginx/rules.conf;
      location / { ${pool} } location /own { return 204; } }
    server { ${listen} server_name logged.example; ${TRAFFIC} access_log ${gateway.path('logs/own.log')}; return 204; }`,
  )
  const log = `map $uri $wanted { /own/many 0; default 1; } log_format main escape=json '$host "' "$wanted\\"";
    access_log ${gateway.path('logs/host.log')} main buffer=8k flush=100ms if=$wanted;`
  edit(gateway.path('nginx.conf'), main =>
    main
      .replace('access_log off;', log)
      .replace('conf.d/raft-nginx.conf', 'conf.d/*.conf')
      .replace('worker_processes 1', 'worker_processes 2'),
  )
}

/** Sends them on one connection. @returns how many were answered */
async function send(
  gateway: Gateway,
  target: string,
  times = 1,
  host = 'www.shop.example',
): Promise<number> {
  const head = `GET ${target} HTTP/1.1\r\nHost: ${host}\r\n`
  const socket = connect(gateway.path('s'))
  socket.write(`${`${head}\r\n`.repeat(times - 1)}${head}Connection: close\r\n\r\n`)
  let received = ''
  // A reload may close the connection.
  socket
    .on('error', () => {})
    .on('data', chunk => {
      received += chunk
    })
  await new Promise(resolve => socket.on('close', resolve))
  return received.split('HTTP/1.1 ').length - 1
}

t.test('the traffic of a real nginx', async t => {
  const gateway = await renderedGateway(t)
  const origin = await startOrigin(t)
  writeConfiguration(gateway)
  const rules = await gateway.startAgent({ reload: 'manual' })
  const servers = (...addresses: string[]) => ({ servers: addresses.map(address => ({ address })) })
  rules.write({
    'pool/web': servers(origin),
    'pool/half': servers(DEAD, origin),
    'pool/none': servers(),
    'pool/old': servers(origin),
    'canary/old': { to: 'web', header: 'host' },
    'limit/once': { rate: '1/h', burst: 0, match: ['path:/own/limited'] },
    'maintenance/closed.shop.example': {},
  })
  const compiler = gateway.startCompiler()
  await gateway.reaches('there are files', ({ written }) => written === rules.index)
  await gateway.startNginx()
  const logs = trafficLogs(gateway.path('traffic'))
  const counted = new Counted({ directory: gateway.path('traffic'), clock: new SystemClock() })
  t.teardown(() => counted.collector.close())
  const site = '*.shop.example'
  const counts = (requests: number) =>
    until(`${requests} requests are counted`, () => counted.requests(site) >= requests)

  await t.test('sites, pools, servers and rules', async t => {
    await send(gateway, '/', 1, 'logged.example')
    await send(gateway, '/', 1, 'closed.shop.example')
    await send(gateway, '/own/limited', 3)
    await send(gateway, `/own/${'x'.repeat(5_000)}?secret`)
    for (const pool of ['web', 'half', 'old', 'none', 'invented'])
      await send(gateway, `/a?pool=${pool}`, 2)
    await send(gateway, '/stream?pool=web')
    await counts(16)
    t.strictSame(
      Object.fromEntries([...counted.counts].map(([key, { requests }]) => [key, requests])),
      {
        [site]: 16,
        'logged.example': 1,
        'none>none': 2,
        'web>web': 3,
        [`web>web ${origin}`]: 3,
        'old>web': 2,
        [`old>web ${origin}`]: 2,
        'half>half': 2,
        [`half>half ${origin}`]: 2,
        [`half>half ${DEAD}`]: counted.counts.get(`half>half ${DEAD}`)?.failed,
      },
    )
    t.hasStrict(counted.counts.get(site), { statuses: [0, 9, 0, 2, 5], errors: 4 })
    t.ok((latencyQuantile(1, counted.counts.get(site)?.latency ?? []) ?? STREAM_MS) < STREAM_MS)
    t.hasStrict(Object.fromEntries(counted.texts), {
      [`${site} limit once`]: 2,
      [`${site} maintenance closed.shop.example`]: 1,
      [`${site} /a`]: 10,
      [`${site} /own/${'x'.repeat(123)}`]: 1,
      [`${site} unix:`]: 16,
    })
    t.notMatch(logs.map(log => readFileSync(log, 'utf8')).join(), 'secret')
  })

  await t.test('each server keeps its access log, also when its format is deleted', async t => {
    const linesOf = (name: string) =>
      readFileSync(gateway.path(`logs/${name}.log`), 'utf8')
        .split('\n')
        .slice(0, -1)
    await until("the host's log is written", () => linesOf('host').length >= 16)
    t.strictSame(linesOf('host').sort(), [
      'closed.shop.example "1"',
      ...Array(15).fill('www.shop.example "1"'),
    ])
    t.equal(linesOf('own').length, 1)
    await compiler.end()
    const main = readFileSync(gateway.path('nginx.conf'), 'utf8')
    edit(gateway.path('nginx.conf'), all =>
      all.replace(
        /map \$uri.*\n.* main buffer=8k(.*) if=\$wanted/,
        `access_log ${gateway.path('logs/host.log')} combined buffer=1m`,
      ),
    )
    t.ok(gateway.passesTest())
    writeFileSync(gateway.path('nginx.conf'), main)
  })

  await t.test(
    'nginx accepts the two access_log lines that an upgraded host may still have',
    async t => {
      const lines = logs.map((log, turn) => `access_log ${log} raft_traffic if=$rn_t${turn};`)
      const file = gateway.path(`traffic/${TRAFFIC_LINES}`)
      const text = readFileSync(file, 'utf8')
      writeFileSync(file, lines.join(' '))
      t.ok(gateway.passesTest())
      writeFileSync(file, text)
    },
  )

  await longSubtest(t, 'rotations, reloads and a crash of the agent lose nothing', async t => {
    const rotator = gateway.startCompiler()
    let sent = 16
    const restart = async (): Promise<void> => {
      counted.isStoring = false
      await counted.collector.close()
      counted.start()
    }
    const signal = (name: 'SIGHUP' | 'SIGUSR1') => () =>
      signalProcess(gatewayPid(gateway.node) ?? 0, name)
    const events = [signal('SIGUSR1'), restart, signal('SIGHUP')]
    let rotations = 0
    let { ino } = statSync(logs[1])
    await until(
      'the log was rotated twice',
      async () => {
        const sums = await Promise.all([1, 2].map(() => send(gateway, '/own/many', 1_000)))
        sent += sums.reduce((sum, count) => sum + count)
        await events.shift()?.()
        const before = ino
        ino = statSync(logs[1]).ino
        if (ino !== before) rotations++
        return rotations >= 2 && events.length === 0
      },
      120_000,
    )
    await counts(sent)
    t.strictSame([counted.requests(site), counted.gaps], [sent, []])
    await until('the rotated log is emptied', () => statSync(logs[1]).size === 0)
    await rotator.end()
  })

  await longSubtest(t, 'without an agent, nginx bounds the logs, and that is a gap', async t => {
    await counted.collector.close()
    edit(gateway.path('snippets/raft-nginx/traffic-http.conf'), all =>
      all.replace(/(?<=\$rn_td ")\d+/, `${LOG_BYTES_MAX}`),
    )
    signalProcess(gatewayPid(gateway.node) ?? 0, 'SIGHUP')
    const isCut = (log: string): boolean => readFileSync(log, 'latin1').startsWith('#')
    await until(
      'nginx has emptied a log',
      async () => (await send(gateway, '/own/many', 3_000)) && logs.some(isCut),
    )
    await counted.start().collect()
    t.ok(counted.gaps.length > 0)
    t.notMatch(
      readFileSync(gatewayErrorLog(gateway.node), 'utf8'),
      /\[(?:alert|crit)\]|cannot limit/,
    )
  })

  await longSubtest(
    t,
    'nginx does not need the directory, and the compiler brings it back',
    async t => {
      const isWritten = async () =>
        (await send(gateway, '/own')) && logs.some(log => existsSync(log) && statSync(log).size > 0)
      await counted.collector.close()
      rmSync(gateway.path('traffic'), { recursive: true })
      t.ok(gateway.passesTest())
      const open = `/proc/${gatewayPid(gateway.node)}/fd`
      const deleted = readdirSync(open)
        .map(descriptor => `${open}/${descriptor}`)
        .filter(path => /\/[01]\.log \(deleted\)$/.test(readlinkSync(path)))
      t.equal(deleted.length, 1)
      for (const path of deleted) writeFileSync(path, Buffer.alloc(LOG_BYTES_MAX + 1))
      await until(
        'nginx has emptied the deleted log',
        async () =>
          (await send(gateway, '/own/many', 3_000)) &&
          deleted.every(path => readFileSync(path, 'latin1').startsWith('#')),
      )
      gateway.startCompiler()
      await until('nginx writes to the new logs, without a reload', isWritten)
      t.strictSame(
        logs.map(log => statSync(log).mode & 0o777),
        [0o660, 0o660],
      )
    },
  )
})
