// tier: long
// runs: oldest-nginx-in-long

/** `rules compile`, `status` and the exit status of changes, with real compilers and nginx, and with TLS and tokens. */
import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { join } from 'node:path'
import t, { type Test } from 'tap'
import { compilerServer } from '../../../../scripts/lib/compiler-server.ts'
import { agentUrl, type NodePlace } from '../../../../scripts/lib/layout.ts'
import { kill, reloadGateway } from '../../../../scripts/lib/operations.ts'
import { endServer } from '../../../../scripts/lib/processes.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { sendRequest } from '../../../src/lib/os/http-request.ts'
import { listen } from '../../../src/lib/os/sockets.ts'
import type { Fleet } from '../../../src/sites/status/fleet-types.ts'
import { type Ran, run } from '../../cli/harness.ts'
import { withoutMemory } from '../../nginx-program.ts'
import { parseMetrics } from '../../server/http/metrics-text.ts'
import { CALM, startCluster, type TestCluster } from '../../whole-cluster/harness.ts'

const TIMEOUT_MS = 300_000
const HAS_MEMORY = withoutMemory() === false

t.setTimeout(3 * TIMEOUT_MS)

interface Operator {
  /** Runs a command against node0, as an admin. */
  cli(line: string): Promise<Ran>
  get(path: string): Promise<Response>
}

async function operatorOf({ nodes }: TestCluster): Promise<Operator> {
  const [url = ''] = nodes.map(agentUrl)
  const { secret } = JSON.parse((await run(['-e', url, '--json', 'acl', 'bootstrap'])).stdout)
  return {
    cli: line => run(['-e', url, '--timeout', '60', '--token', secret, ...line.split(' ')]),
    get: path => fetch(url + path, { headers: { 'X-Consul-Token': secret } }),
  }
}

const siteOf = ({ directory }: NodePlace): string => join(directory, 'site.sock')

async function addSites({ place, nodes }: TestCluster): Promise<void> {
  for (const node of nodes) {
    const server = `server { listen unix:${siteOf(node)}; include snippets/raft-nginx/rules.conf; return 204; }\n`
    mkdirSync(join(node.prefix, 'sites'), { recursive: true })
    writeFileSync(join(node.prefix, 'sites/shop.conf'), server)
    await reloadGateway(place, node)
    await until('nginx has the site', () => existsSync(siteOf(node)))
  }
}

/** What each gateway responds to this path. */
function visit({ nodes }: TestCluster, path: string): Promise<number[]> {
  const request = { method: 'GET', path, timeoutMs: 10_000, bytesMax: 10_000 }
  return Promise.all(
    nodes.map(async node => (await sendRequest({ ...request, socketPath: siteOf(node) })).status),
  )
}

async function manualReloads(t: Test): Promise<void> {
  const cluster = await startCluster(t, { nodes: 3, peers: 'tls', compiler: 'manual' }, CALM)
  const [, second, third] = cluster.nodes as [NodePlace, NodePlace, NodePlace]
  const { cli, get } = await operatorOf(cluster)
  t.notMatch((await cli('status')).stdout, /^gateway +rules/m, 'quiet without rules')
  const stored = await cli('redirect set /first /new')
  t.match(stored, { code: 0, stderr: HAS_MEMORY ? /^$/ : 'warning: stored, but' }, 'no site yet')
  await addSites(cluster)
  t.match(await cli('rules compile'), { code: 0 })

  const changed = await cli('redirect set /second /new')
  const unsettled = { code: 3, stderr: /node0: rules.reload is "manual".*node1.*node2/s }
  t.match(changed, HAS_MEMORY ? { code: 0 } : unsettled)
  t.equal((await cli('rules check')).code, HAS_MEMORY ? 0 : 1)
  const waiting =
    /node2 +(?:live|changing|behind) .* manual\n.*node2: nginx is not reloaded yet: .*manual/s
  await until('status says why', async () => waiting.test((await cli('status')).stdout))
  t.match(await cli('rules compile --preview'), { code: 0, stdout: 'node2: would compile' })
  t.match(await cli('rules compile'), { code: 0, stdout: /^(?:node\d: compiled: .*\n){3}$/ })
  t.strictSame(await visit(cluster, '/second'), [301, 301, 301])
  const { stdout } = await cli('status')
  const [, index] = /node2 +compiled +(\d+) +\1 +\1 +manual/.exec(stdout) ?? []
  t.equal(stdout.includes('limits count for each gateway'), !HAS_MEMORY)
  const { samples } = parseMetrics(await (await get('/metrics')).text())
  for (const name of ['in_force', 'compiled'])
    t.equal(samples.get(`raft_nginx_rules_${name}_index`), Number(index), name)

  writeFileSync(join(second.prefix, 'sites/edit.conf'), '# an edit\n')
  t.match(await cli('rules compile'), { code: 0, stdout: /node0: unchanged.*\nnode1: reloaded/ })

  t.match(await cli('proxy set 192.0.2.1'), unsettled)
  await cli('rules compile')
  t.match(await cli('proxy set 192.0.2.1'), { code: 0 })

  await endServer(compilerServer(second), 10_000)
  await kill(third)
  await until('the page would show the missing compiler', async () => {
    const { problems } = (await (await get('/v1/fleet')).json()) as Fleet
    return problems.some(
      ({ alert, node }) => `${alert} ${node}` === 'RaftNginxRulesNotCompiled node1',
    )
  })
  t.match(await cli('rules compile'), {
    code: 3,
    stdout: /node0: unchanged.*\nnode1: failed: no compiler.*\nnode2: failed: its agent is down/,
  })
  t.match(await cli('proxy set 192.0.2.1'), {
    code: 3,
    stderr: /gateway:\nnode1: no compiler.*\nnode2: its agent is down/,
  })
}

async function automaticReloads(t: Test): Promise<void> {
  const cluster = await startCluster(t, { nodes: 2, compiler: 'auto' }, CALM)
  await addSites(cluster)
  const { cli } = await operatorOf(cluster)
  for (const [line, status] of [
    ['redirect set /old /new', 301],
    ['redirect set /old /new --reason changes-no-file', 301],
    ['rules off redirect /old', 204],
    ['redirect remove /old', 204],
  ] as const) {
    t.match(await cli(line), { code: 0, stderr: /^$/ }, line)
    const holds = async () => (await visit(cluster, '/old')).every(found => found === status)
    if (HAS_MEMORY) await until('memory has the change', holds)
    else t.ok(await holds(), 'exit status 0 means active')
  }
  t.match(await cli('rules compile'), { code: 0 }, 'with a token, and without TLS')
}

async function refusedEdits(t: Test): Promise<void> {
  const cluster = await startCluster(t, { nodes: 1, compiler: 'auto' }, CALM)
  await addSites(cluster)
  const { cli } = await operatorOf(cluster)
  const [{ prefix }] = cluster.nodes as [NodePlace]
  const file = join(prefix, 'sites/edit.conf')
  const hasProblem = async () => (await cli('status')).stdout.includes('nginx has refused')
  t.match(await cli('redirect set /old /new'), { code: 0 })
  t.match(await cli('rules compile'), { code: 0 })

  writeFileSync(file, 'map $host $later { default 1; }')
  const early = { code: 3, stdout: 'node0: failed: not done in' }
  t.match(await cli('rules compile --wait 0.01'), early, 'no reload is that quick')
  t.match(await cli('rules compile'), { code: 0 })

  const other = createServer().unref()
  await listen(other, { host: '127.0.0.1', port: 0 })
  const onTakenPort = `server { listen 127.0.0.1:${(other.address() as AddressInfo).port}; }`
  for (const [edit, stdout] of [
    ['no_such_directive;', /^node0: failed: .*unknown directive "no_such_directive"/s],
    ['include missing.conf;', /^node0: failed: .*missing\.conf/s],
    [onTakenPort, /^node0: failed: nginx has refused the reload.*already in use/s],
  ] as const) {
    writeFileSync(file, edit)
    t.match(await cli('rules compile'), { code: 3, stdout }, edit)
    t.match(await cli('rules compile'), { code: 3, stdout }, 'the same again')
    t.strictSame(await visit(cluster, '/old'), [301], 'nginx serves on')
    rmSync(file)
    t.match(await cli('rules compile'), { code: 0 }, 'the edit is undone')
    await until('status has no problem', async () => !(await hasProblem()))
  }

  writeFileSync(file, onTakenPort)
  t.match(await cli('rules compile'), { code: 3 })
  await until('status names the refusal', hasProblem)
  other.close()
  t.match(await cli('rules compile'), { code: 0, stdout: 'node0: reloaded' }, 'the port is free')
  await until('status has no problem', async () => !(await hasProblem()))
}

t.test('manual reloads', { timeout: TIMEOUT_MS }, manualReloads)
t.test('automatic reloads', { timeout: TIMEOUT_MS }, automaticReloads)
t.test('edits that nginx refuses', { timeout: TIMEOUT_MS }, refusedEdits)
