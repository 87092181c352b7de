// runs: network

/** `init --secure`, `secure` and what `status` names, with real agents. The first tests are the life of one cluster, in order. */
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { AGENT_PROGRAM } from '../../../../../scripts/lib/builds.ts'
import { DEFAULT_SHAPE, placeOf, ROOT } from '../../../../../scripts/lib/layout.ts'
import { buildOfCommit, RELEASES } from '../../../../../scripts/lib/other-builds.ts'
import { launch } from '../../../../../scripts/lib/processes.ts'
import { until } from '../../../../../scripts/lib/until.ts'
import type { Fleet } from '../../../../src/fleet/features/overview/fleet-types.ts'
import { OPENING_NAMES } from '../../../../src/framework/platform/openings.ts'
import { run } from '../../../cli/harness.ts'
import { freeBasePort, temporaryDirectory } from '../../../cluster/harness.ts'
import { longTest } from '../../../tier.ts'
import { EnrolledHost } from '../enrolment/enrolled-host.ts'

t.setTimeout(600_000)

/** It matters on loopback too, once the setting is on. */
const OPENING = 'config-by-clients'
/** The store is ready before its site manager, and `status` names that as a problem meanwhile. */
const STARTING = 'its site manager is starting'
const STRUCTURE = { structure: { enabled: true, gateway_access: true } }
const shape = { ...DEFAULT_SHAPE, nodes: 5 }
const { nodes } = placeOf('/', { ...shape, basePort: await freeBasePort(shape) })
const addressOf = (at: number, offset = 0) => `127.0.0.1:${Number(nodes[at]?.httpPort) + offset}`
const hostAt = (at: number) => new EnrolledHost(t, addressOf(at))
const first = hostAt(0)
const second = hostAt(1)
const third = hostAt(2)
const directory = temporaryDirectory(t)

async function json(host: EnrolledHost, ...args: string[]) {
  const { code, stdout, stderr } = await host.ask(...args, '--json')
  if (code !== 0) throw new Error(`${args.join(' ')}: ${stderr}`)
  return JSON.parse(stdout)
}

async function closedOn({ address }: Pick<EnrolledHost, 'address'>): Promise<string[] | null> {
  const response = await fetch(`http://${address}/status`).catch(() => null)
  return response?.ok ? JSON.parse(await response.text()).openings.closed : null
}

function changeSettings({ places }: EnrolledHost, more: object): void {
  const settings = JSON.parse(readFileSync(places.config, 'utf8'))
  writeFileSync(places.config, JSON.stringify({ ...settings, ...more }))
}

/** Those of `status`, except that these hosts have started neither nginx nor the companion, and may be slow to respond. */
async function problemsOn(host: EnrolledHost): Promise<unknown[]> {
  let problems: { name: string; risk: string }[] = []
  await host.until('all site managers have started', async () => {
    problems = (await json(host, 'status')).problems
    return !problems.some(({ risk }) => risk.endsWith(STARTING))
  })
  const unrelated = /^RaftNginx(?:NginxDown|ConfigSync|AgentDown|NotReady|NoLeader)$/
  return problems.filter(({ name }: { name: string }) => !unrelated.test(name))
}

/** Starts the agent. @returns what is closed in its first response */
async function start(host: EnrolledHost): Promise<string[] | null> {
  let closed: string[] | null = null
  host.start()
  await host.until('it answers', async () => {
    closed = await closedOn(host)
    return closed !== null
  })
  await host.settled()
  return closed
}

t.test('init --secure is closed from the first response, and so are hosts that join', async t => {
  const created = await first.setUp('init', '--secure', '--name', 'prod', '--node', 'a', '--json')
  changeSettings(first, STRUCTURE)
  t.strictSame(await start(first), OPENING_NAMES)
  const { token } = JSON.parse(created.stdout)
  for (const [host, name] of [
    [second, 'b'],
    [third, 'c'],
  ] as const) {
    t.match(await host.setUp('join', first.address, '--token', token, '--node', name), { code: 0 })
    t.ok(host.config.secure)
    t.strictSame(await start(host), OPENING_NAMES)
  }
  t.strictSame(await problemsOn(second), [])
  t.match(await second.ask('secure'), { code: 0, stdout: /^unchanged.*\nactive on: a, b, c\n/ })
})

t.test('what is opened again is a problem everywhere, and stays open over a restart', async t => {
  t.match(await second.ask('secure', 'open', OPENING, '--preview'), { stdout: 'would open' })
  t.strictSame(await closedOn(first), OPENING_NAMES)
  t.match(await second.ask('secure', 'open', 'door'), { code: 1, stderr: OPENING })
  t.match(await second.ask('secure', OPENING), { code: 2 }, 'a name needs a verb')
  t.strictSame((await json(second, 'secure', 'open', OPENING)).changed, [OPENING])
  // On a busy host a member can miss the time limit of one query.
  await second.until('every member reports it open', async () => {
    const { inForce } = await json(second, 'secure', 'open', OPENING)
    return inForce.length === 3
  })
  await third.stop()
  await start(third)
  const status = await third.ask('status')
  t.match(status, {
    code: 0,
    stdout: new RegExp(`\nproblem: the legacy permission ${OPENING} is open.*\n.*nginx secure`),
  })
  t.equal((await problemsOn(third)).length, 1, 'once for all members')
  t.match((await third.ask('secure', 'list')).stdout, new RegExp(`${OPENING} +OPEN`))
  const get = async (path: string) => (await fetch(`http://${third.address}${path}`)).text()
  const { problems }: Fleet = JSON.parse(await get('/v1/fleet'))
  const named = problems.filter(({ alert }) => alert === 'RaftNginxOpening')
  t.match([named.length, named[0]], [1, { node: null, detail: OPENING }])
  t.match(await get('/metrics'), `raft_nginx_opening_open{name="${OPENING}"} 1`)
  const hop = await fetch(`http://${third.address}/status`, { headers: { 'X-Raft-Hop': '1' } })
  t.notMatch(await hop.text(), OPENING, 'clients of gateways are not told')
  await json(first, 'backup', join(directory, 'backup'), '--consistent')
})

longTest('secure names a member that is down, which follows when it is back', async t => {
  await third.stop()
  const { changed, inForce, silent, summary } = await json(first, 'secure')
  t.strictSame([changed, inForce, silent], [[OPENING], ['a', 'b'], ['c']])
  t.match(summary.join('\n'), 'c does not answer')
  await start(third)
  t.strictSame(await closedOn(third), OPENING_NAMES)
  await Promise.all([first, second, third].map(host => host.stop()))
})

longTest('a restore keeps what was closed, and names the rest', async t => {
  for (const [secure, open] of [
    [false, [OPENING]],
    [true, []],
  ] as const) {
    await first.stop()
    await first.change('remove', '--purge')
    const created = await first.setUp('init', '--name', 'next', ...(secure ? ['--secure'] : []))
    t.equal(created.stdout.includes('sudo raft-nginx secure'), !secure, 'plain init says so')
    rmSync(first.places.data, { recursive: true, force: true })
    const args = ['restore', '--from', join(directory, 'backup'), '--config', first.places.config]
    const env = { RAFT_NGINX_RAFT_DIR: first.places.data }
    const restored = JSON.parse((await run([...args, '--json'], { env })).stdout)
    t.strictSame(restored.open, open)
    t.equal(restored.summary.join().includes(`insecure legacy permissions: ${OPENING}`), !secure)
    t.strictSame(
      await start(first),
      OPENING_NAMES.filter(name => secure || name !== OPENING),
    )
    t.match(await first.setUp('init', '--name', 'next', '--secure'), { code: secure ? 0 : 1 })
  }
})

longTest('secure is refused until the last member is upgraded', async t => {
  const ids = ['new', 'old']
  const members = ids.map((id, at) => ({
    id,
    address: addressOf(3 + at),
    raft_bind: addressOf(3 + at, 1),
  }))
  const startAgent = (id: string, build: string) => {
    const file = join(directory, `${id}.json`)
    writeFileSync(file, JSON.stringify({ node_id: id, nodes: members, raft_dir: id }))
    const args = [join(build, AGENT_PROGRAM), '--config', file]
    const agent = launch({ program: process.execPath, args })
    t.teardown(() => agent.end('SIGTERM'))
    return agent
  }
  const old = startAgent('old', buildOfCommit(RELEASES['1.1.0']))
  startAgent('new', ROOT)
  const ask = (at: number, ...args: string[]) => run(['--endpoint', addressOf(at), ...args])
  await until('both are ready, and the site manager has started', async () => {
    const { stdout } = await ask(3, 'status')
    return stdout.includes('2 ready') && !stdout.includes(STARTING)
  })
  t.notMatch((await ask(3, 'status')).stdout, 'problem', 'a trial on loopback has none')
  t.match(await ask(3, 'secure'), { code: 1, stderr: 'old: it runs 1.1.0' })
  t.match(await ask(3, 'secure', '--preview'), { code: 1, stderr: 'old: it runs 1.1.0' })
  t.match(await ask(4, 'secure'), { code: 1, stderr: 'upgrade every member' })
  await old.end('SIGTERM')
  startAgent('old', ROOT)
  await until('secure succeeds', async () => (await ask(3, 'secure')).code === 0)
  await until(
    'it is closed',
    async () => (await closedOn({ address: addressOf(4) }))?.length === OPENING_NAMES.length,
  )
})
