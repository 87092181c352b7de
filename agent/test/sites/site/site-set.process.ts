// tier: long

/** `site set` with three real gateways, whose `rules.reload` is manual. */
import { rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { dirname, join } from 'node:path'
import t from 'tap'
import { Gateway } from '../../../../njs/test/compiled/gateway.ts'
import { agentServer } from '../../../../scripts/lib/agent-server.ts'
import { agentUrl, gatewayUrl, type NodePlace } from '../../../../scripts/lib/layout.ts'
import { GRACE_MS } from '../../../../scripts/lib/operations.ts'
import { endServer } from '../../../../scripts/lib/processes.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { listen } from '../../../src/lib/os/sockets.ts'
import { run, speaker } from '../../cli/harness.ts'
import { withoutMemory } from '../../nginx-program.ts'
import { longTest } from '../../tier.ts'
import { CALM, startCluster } from '../../whole-cluster/harness.ts'
import { Served } from './served.ts'

t.setTimeout(300_000)

const cluster = await startCluster(t, { nodes: 3, compiler: 'manual' }, () => CALM)
const leader = await cluster.leader()
const [follower, last] = cluster.others(leader) as [NodePlace, NodePlace]
const gateways = cluster.nodes.map(node => new Served(node))
const own = new Served(leader)
const { name: server } = await speaker(t, (_, answer) => answer(200))

function cli(line: string, stdin = '', terminal = false) {
  return run(['-e', agentUrl(follower), '--timeout', '60', ...line.split(' ')], { stdin, terminal })
}

async function does(line: string, stdin = ''): Promise<string> {
  const { code, stdout, stderr } = await cli(line, stdin)
  if (code !== 0) throw new Error(`${line}: ${stdout}${stderr}`)
  return stdout
}

const everywhere = (url: string) => Promise.all(gateways.map(each => each.status(url)))
const compileAll = () => Promise.all(cluster.nodes.map(node => new Gateway(node).compile()))

async function statuses(count: number, url: string): Promise<number[]> {
  const all: number[] = []
  while (all.length < count) all.push(await own.status(url))
  return all
}

t.test('when the command returns, every gateway serves the site, or no longer does', async t => {
  t.match(
    await does(`site set shop.example www.shop.example --to ${server} --check /up --limit 100/s`),
    /^added site shop.example.*\nbackends +1 of 1 healthy.*\ncertificate .*\ngateways +3 of 3 serve it\n$/,
  )
  t.strictSame(await everywhere('https://www.shop.example/'), [200, 200, 200])
  t.match(await does('site list'), /shop.example \+1 +live +1 of 1 +internal, \d+ days +3 of 3/)
  await does('site set shop.example --path /admin --user ann', 'ä long: password\n')
  const headers = {
    Authorization: `Basic ${Buffer.from('ann:ä long: password').toString('base64')}`,
  }
  t.strictSame(await everywhere('https://shop.example/admin'), [401, 401, 401])
  t.equal(await own.status('https://shop.example/admin', { headers }), 200)
  t.match(
    await does('site show www.shop.example --nginx'),
    'server_name shop.example www.shop.example;',
  )
  await does('site remove shop.example')
  t.notOk((await everywhere('http://shop.example/').catch(() => [0])).includes(308))
})

t.test('a site that answers errors on one gateway is degraded, and on all is down', async t => {
  const { name: failing } = await speaker(t, (_, answer) => answer(500))
  await does(`site set failing.example --no-tls --to ${failing}`)
  await statuses(10, 'http://failing.example/')
  for (const node of [leader, follower]) {
    const list = async () => (await run(['-e', agentUrl(node), 'site', 'list'])).stdout
    await until('it is degraded', async () => /failing.example +degraded/.test(await list()))
    t.match(await list(), `failing.example: ${leader.id}: `)
  }
  const readiness = (node: NodePlace) => fetch(`${gatewayUrl(node)}/readyz/failing.example`)
  await until('a load balancer avoids it', async () => (await readiness(leader)).status === 503)
  t.equal((await readiness(follower)).status, 200)
  for (let round = 0; round < 10; round++) await everywhere('http://failing.example/')
  await until('it is down', async () => /failing.example +down/.test(await does('site list')))
  await until('no gateway is avoided', async () => (await readiness(leader)).status === 200)
  await does('site remove failing.example')
})

t.test('a socket or directory that comes after the change must be accepted', async t => {
  const folder = dirname(own.save('www/later/index.html', 'files'))
  const serve = async (name: string) => {
    const backend = createServer((_, response) => response.end(name))
    await listen(backend, { path: join(folder, name) }, 0o666)
    t.teardown(() => void backend.close())
  }
  const copy = async (name: string) => void own.save(`www/later/${name}/index.html`, name)
  const socket = (name: string) => `unix:${join(folder, name)}`
  const site = 'site set later.example --no-tls'
  const file = (spec: object) =>
    JSON.stringify({ sites: { 'later.example': { tls: 'off', ...spec } } })
  const apply = (name: string, spec: object) =>
    `apply ${own.save(`${name}.json`, file(spec))} --name later --take-over`
  const body = async () => (await own.visit('http://later.example/')).body

  await serve('first')
  await does(`${site} --to ${socket('first')}`)
  for (const [name, command, create] of [
    ['a', `${site} --to ${socket('a')}`, serve],
    ['b', `pool set later.example ${socket('b')}`, serve],
    ['c', apply('c', { to: [socket('c')] }), serve],
    ['d', apply('d', { directory: join(folder, 'd') }), copy],
    ['e', `${site} --directory ${join(folder, 'e')}`, copy],
  ] as const) {
    const line = `${command} --wait 0.01`
    const before = await body()
    t.match(
      await cli(line),
      { code: 1, stderr: /does not exist.*add --force/s },
      `a script: ${line}`,
    )
    t.match(
      await cli(line, 'n\n', true),
      { code: 1, stderr: /does not exist.*Go on\?/s },
      'declined',
    )
    t.equal(await body(), before)
    const stderr = /^warning: .*does not exist/m
    t.match(await cli(`${line} --preview`), { code: 0, stderr }, 'a preview')
    // `site set --to` and `pool set` are accepted at a terminal, the others by --yes.
    // A short --wait would also end the wait for the gateways.
    const accepted = await (name < 'c' ? cli(command, 'y\n', true) : cli(`${command} --yes`))
    t.match(accepted, { code: create === copy ? 3 : 0, stderr }, `stored: ${command}`)
    await create(name)
    await until(`${name} is served`, async () => (await body()) === name)
  }

  const put = (query: string) =>
    fetch(`${agentUrl(leader)}/v1/sites/later.example${query}`, {
      method: 'PUT',
      body: JSON.stringify({ spec: { tls: 'off', directory: join(folder, 'f') } }),
    })
  t.hasStrict(await (await put('')).json(), { code: 'GUARD_REFUSED' })
  t.hasStrict(await (await put('?force=true')).json(), { result: 'changed' })
  await does('site remove later.example')
})

t.test('every gateway checks sockets and directories, before a change and after it', async t => {
  const folder = dirname(own.save('www/local/index.html', 'files'))
  const socket = join(folder, 'app.sock')
  const backend = createServer((_, response) => response.end())
  await listen(backend, { path: socket }, 0o666)
  t.teardown(() => void backend.close())
  await does(`site set local.example --no-tls --to unix:${socket} --path /f --directory ${folder}`)
  for (const [flags, stderr] of [
    [`--to unix:${socket}2`, 'the socket does not exist'],
    [`--path /f --directory ${folder}2`, /does not exist on node\d, node\d, node\d/],
  ] as const)
    t.match(await cli(`site set local.example ${flags} --wait 0.1`), { code: 1, stderr }, flags)
  t.strictSame(await everywhere('http://local.example/f/'), [200, 200, 200])
  t.match(await cli(`site set new.example --no-tls --directory ${folder}2 --preview`), {
    code: 0,
    stderr: /^warning: .*does not exist on/m,
  })

  const hasState = async (state: string) =>
    new RegExp(`local.example +${state}`).test(await does('site list'))
  const readiness = async (site: string) =>
    (await fetch(`${gatewayUrl(leader)}/readyz/${site}`)).status
  backend.close()
  await until('it is down without any visitor', () => hasState('down'))
  t.strictSame([await readiness('local.example'), await readiness('none.example')], [200, 404])
  await listen(backend, { path: socket }, 0o666)
  await until('it is live again', () => hasState('live'))
  await does('site remove local.example')
})

longTest('a site whose files have gone is down, until they are back', async t => {
  const page = own.save('www/gone/index.html', 'files')
  await does(`site set gone.example --no-tls --directory ${dirname(page)}`)
  t.strictSame(await statuses(1, 'http://gone.example/'), [200])
  const untilReadiness = (status: number) =>
    until(
      `a load balancer gets ${status}`,
      async () => {
        await statuses(1, 'http://gone.example/')
        return (await fetch(`${gatewayUrl(leader)}/readyz/gone.example`)).status === status
      },
      60_000,
    )
  const hasCounted = async () => / 200 /.test(await does('site logs gone.example'))
  await until('the success is counted', hasCounted)
  rmSync(page)
  await untilReadiness(503)
  // Other members read the fault in `/status`, which the site manager updates twice a second.
  const show = () => does('site show gone.example')
  await until('the follower knows of it', async () => !(await show()).includes(': live\n'))
  t.match(await show(), 'its pages used to work, but now get 403')
  t.match(await does('status'), `Check the files in ${dirname(page)} on ${leader.id}`)
  own.save('www/gone/index.html', 'files')
  await untilReadiness(200)
  await does('site remove gone.example')
})

t.test('limits and maintenance concern only their own site, on both ways', async t => {
  const gateway = new Gateway(leader)
  gateway.writeSite(`server {
    listen ${leader.host}:${own.ports.http}; server_name mine.wide.example;
    include snippets/raft-nginx/rules.conf; return 200;
  }`)
  await gateway.compile()
  await does(`site set *.wide.example --to ${server} --no-tls`)
  await does(`site set in.wide.example --to ${server} --no-tls`)
  const others = async () => [
    ...(await statuses(2, 'http://in.wide.example/')),
    ...(await statuses(2, 'http://mine.wide.example/')),
  ]
  const workers = gateway.workers()
  await does('site set *.wide.example --limit 4/d --path /login --limit 1/d')
  if (!withoutMemory()) t.strictSame(gateway.workers(), workers, 'without a reload')
  t.strictSame(
    [...(await statuses(2, 'http://a.wide.example/login/x')), ...(await others())],
    [200, 429, 200, 200, 200, 200],
  )
  await compileAll()
  t.strictSame(await statuses(1, 'http://b.wide.example/login'), [429])
  t.strictSame(
    [...(await statuses(4, 'http://b.wide.example/')), ...(await others())],
    [200, 200, 200, 429, 200, 200, 200, 200],
  )
  if (!withoutMemory()) {
    const reached = async () => (await new Served(last).status('http://c.wide.example/')) === 429
    await until('another gateway knows the count', reached)
  }
  await does('site set *.wide.example --no-limit --maintenance --maintenance-except /up')
  for (const way of ['live', 'compiled']) {
    const closed = [
      await own.status('http://a.wide.example/'),
      await own.status('http://a.wide.example/up/1'),
    ]
    t.strictSame([...closed, ...(await others())], [503, 200, 200, 200, 200, 200], way)
    await compileAll()
  }
})

t.test('a name of the operator, and a gateway that is down, are named', async t => {
  const taken = await cli(`site set mine.wide.example --to ${server} --no-tls`)
  t.match(taken, { code: 3, stdout: `2 of 3 serve it; not ${leader.id}`, stderr: 'site.conf' })
  await endServer(agentServer(last), GRACE_MS)
  const late = await cli(`site set late.example --to ${server}`)
  t.match(late, { code: 3, stderr: `${last.id}: its agent is down` })
  t.equal(await own.status('https://late.example/'), 200)
})
