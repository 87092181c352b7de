// tier: long

/** Groups with three real gateways. The leader is outside the group. */
import t from 'tap'
import { Gateway } from '../../../../njs/test/compiled/gateway.ts'
import { agentServer } from '../../../../scripts/lib/agent-server.ts'
import { agentUrl, type NodePlace } from '../../../../scripts/lib/layout.ts'
import { GRACE_MS } from '../../../../scripts/lib/operations.ts'
import { endServer } from '../../../../scripts/lib/processes.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { run, speaker } from '../../cli/harness.ts'
import { CALM, startCluster } from '../../whole-cluster/harness.ts'
import { Served } from '../site/served.ts'

t.setTimeout(300_000)

const cluster = await startCluster(t, { nodes: 3, compiler: 'auto' }, () => CALM)
const leader = await cluster.leader()
const [first, second] = cluster.others(leader) as [NodePlace, NodePlace]
const nodes = [leader, first, second]
const { name: server } = await speaker(t, (_, answer) => answer(200))

const cli = (line: string, node = leader) =>
  run(['-e', agentUrl(node), '--timeout', '60', ...line.split(' ')])

async function does(line: string, node = leader): Promise<string> {
  const { code, stdout, stderr } = await cli(line, node)
  if (code !== 0) throw new Error(`${line}: ${stdout}${stderr}`)
  return stdout + stderr
}

/** 0: no response */
const statuses = (url: string) =>
  Promise.all(nodes.map(node => new Served(node).status(url).catch(() => 0)))

const checker = async () =>
  JSON.parse(await does('rules show health eu.example --json')).rule.checker

t.test('a rule follows the labels, on both ways', async t => {
  await does(`site set all.example --to ${server} --no-tls`)
  t.match(await does('group set europe region=eu'), 'gateways: none')
  t.match(await does('redirect set /a /b --group europe'), 'no gateway is in the group europe')
  t.match(await does(`gateway label ${first.id} region=eu`), 'region=eu; groups: europe')
  t.strictSame(await statuses('http://all.example/a'), [200, 301, 200])
  await Promise.all(nodes.map(node => new Gateway(node).compile()))
  t.strictSame(await statuses('http://all.example/a'), [200, 301, 200])
  await does(`gateway label ${second.id} region=eu`)
  t.match(await does(`gateway label ${first.id} region=us`), 'none (no longer europe)')
  t.strictSame(await statuses('http://all.example/a'), [200, 200, 301])
  t.match(await cli('redirect set /a /c'), { code: 1, stderr: '--group all' })
  for (const line of ['group remove europe', 'group remove europe --preview'])
    t.match(await cli(line), { code: 1, stderr: 'the redirect /a is limited to this group' })
  t.match(await does('rules count-only redirect /a --preview'), 'would change redirect /a')
  await does('redirect set /a /c --group all')
  t.strictSame(await statuses('http://all.example/a'), [301, 301, 301])
  t.match(await does('status'), new RegExp(`${second.id} .* europe +region=eu`))
})

t.test('only its group serves a site, and checks its servers', async t => {
  t.match(
    await does(`site set eu.example --to ${server} --check /up --group europe`),
    /1 of 1 healthy.*\ncertificate .*\ngateways +1 of 1 in europe serve it/,
  )
  t.strictSame(await statuses('https://eu.example/'), [0, 0, 200])
  t.match(await does('explain eu.example'), `group europe, and ${leader.id} is not in it`)
  t.match(await does('explain eu.example', second), /its groups: europe.*\nserved/s)
  await until('it is checked', async () => (await checker().catch(() => '')) === second.id)
  await does(`gateway label ${first.id} region=eu`)
  t.strictSame(await statuses('https://eu.example/'), [0, 200, 200], 'when the command returns')
})

t.test('a gateway outside the group may be down', async t => {
  await does(`gateway label ${second.id} --remove region`)
  await until('the other checks', async () => (await checker()) === first.id)
  await endServer(agentServer(second), GRACE_MS)
  t.notMatch(await does('site set eu.example --header X:1'), second.id)
  t.notMatch(await does('deny add 192.0.2.1 --group europe'), second.id)
  t.match(await does('site list'), /eu.example +live/)
  await does('site remove eu.example')
})
