/** The webhook of a real cluster of three, through a new leader, the loss of the majority, and a dead receiver. */
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import t from 'tap'
import { agentUrl, type NodePlace } from '../../../../../scripts/lib/layout.ts'
import { kill, start } from '../../../../../scripts/lib/operations.ts'
import { until } from '../../../../../scripts/lib/until.ts'
import type { WebhookStatus } from '../../../../src/sites/status/webhook/api-types.ts'
import { run } from '../../../cli/harness.ts'
import { longTest } from '../../../tier.ts'
import { CALM, startCluster, temporaryDirectory } from '../../../whole-cluster/harness.ts'
import { SECRET, startReceiver } from './fixtures.ts'

t.setTimeout(600_000)

const PATIENCE_MS = 120_000
const POOL = 'RaftNginxPoolDown/shop'
const NO_LEADER = 'RaftNginxNoLeader'

const keyFiles = temporaryDirectory(t)
const settings = ({ id }: NodePlace) => ({
  ...CALM,
  certificates: { key_file: join(keyFiles, id) },
})
const cluster = await startCluster(t, { nginx: false, peers: 'tls' }, settings)
const receiver = await startReceiver(t)
let backendStatus = 500
const backend = createServer((_, response) => response.writeHead(backendStatus).end())
await once(backend.listen(0, '127.0.0.1'), 'listening')
t.teardown(() => backend.close().closeAllConnections())

/** Everything that commands have printed. */
const outputs: string[] = []

async function cli(node: NodePlace, line: string, stdin = '') {
  const ran = await run(['-e', agentUrl(node), ...line.split(' ')], { stdin })
  outputs.push(ran.stdout, ran.stderr)
  return ran
}

/** Whether each message about this problem told of its beginning or of its end. */
function told(id: string): string[] {
  return receiver.posts.flatMap(({ json }) =>
    (['begun', 'ended'] as const).filter(part => json[part].some(each => each.id === id)),
  )
}

function untilTold(id: string, count: number): Promise<unknown> {
  return until(`message ${count} about ${id}`, () => told(id).length >= count, PATIENCE_MS)
}

async function untilRecorded(id: string, isOpen: boolean): Promise<void> {
  const isRecorded = async () => {
    const { stdout } = await cli(await cluster.leader(), 'webhook show --json')
    return (JSON.parse(stdout) as WebhookStatus).open.includes(id) === isOpen
  }
  await until(`the cluster has recorded ${id}`, isRecorded, PATIENCE_MS)
}

async function follower(): Promise<NodePlace> {
  const leader = await cluster.leader()
  return cluster.others(leader)[0] ?? leader
}

t.test('set and test', async t => {
  const node = await follower()
  t.match(await cli(node, 'webhook test'), { code: 1, stderr: 'there is no webhook' })
  const set = await cli(node, 'webhook set - --delay 2s', `${receiver.url}\n`)
  t.match(set, { code: 0, stdout: /^set the webhook, with a delay of 2s/, stderr: /^$/ })
  t.match(await cli(node, `webhook set ${receiver.url}`), { code: 0, stdout: /^unchanged/ })
  const tests = () => receiver.posts.filter(({ json }) => json.text.includes(': Test\n')).length
  t.equal((await cli(node, 'webhook test')).code, 0)
  t.equal(tests(), 1)
  t.equal((await cli(node, 'webhook test --every-voter')).code, 0)
  t.equal(tests(), 4)
})

t.test('a dead receiver fails the test, and is a problem in status', async t => {
  const node = await follower()
  const status = async () => (await cli(node, 'status')).stdout
  receiver.status = 404
  t.match(await cli(node, 'webhook test'), { code: 1, stderr: /cannot post.*status 404/ })
  await until('status names the webhook', async () => (await status()).includes('webhook'))
  t.match(await status(), /^problem: node\d cannot post to the webhook: .*404/m)
  await until('the view of the fleet has the problem', async () => {
    const view = await (await fetch(`${agentUrl(node)}/v1/fleet`)).text()
    outputs.push(view)
    return view.includes('RaftNginxWebhook/node')
  })
  receiver.status = 200
  t.equal((await cli(node, 'webhook test')).code, 0)
  await until('status no longer names it', async () => !(await status()).includes('webhook'))
})

longTest('a problem is posted once, and its end by the next leader', async t => {
  const leader = await cluster.leader()
  const { port } = backend.address() as AddressInfo
  await cli(leader, `pool set shop 127.0.0.1:${port} --check /health`)
  await untilTold(POOL, 1)
  await untilRecorded(POOL, true)
  await kill(leader)
  await untilTold(`RaftNginxAgentDown/${leader.id}`, 1)
  await start(cluster.place, leader)
  backendStatus = 200
  await untilTold(POOL, 2)
  await untilTold(`RaftNginxAgentDown/${leader.id}`, 2)
  t.strictSame(told(POOL), ['begun', 'ended'])
})

longTest(
  'the last voter posts the loss of the majority, and not again after a restart',
  async t => {
    await untilRecorded(NO_LEADER, false)
    const before = told(NO_LEADER).length
    const survivor = await follower()
    const others = cluster.others(survivor)
    await Promise.all(others.map(kill))
    await untilTold(NO_LEADER, before + 1)
    t.match(
      receiver.posts.at(-1)?.json.message,
      `${survivor.id} knows no leader, and reaches 1 of 3`,
    )
    const hasNote = async () => {
      const { body } = await cluster.agent(survivor).get('/v1/webhook/self')
      return JSON.parse(body).outage !== null
    }
    await until('it has noted that', hasNote)
    await kill(survivor)
    await start(cluster.place, survivor)
    t.ok(await hasNote(), 'also after a restart')
    t.equal((await cli(survivor, 'webhook test')).code, 0, 'a test needs no leader')
    await Promise.all(others.map(node => start(cluster.place, node)))
    await untilTold(NO_LEADER, before + 2)
    t.strictSame(told(NO_LEADER).slice(before), ['begun', 'ended'])
  },
)

t.test('the URL is in no output, history or log', async t => {
  const leader = await cluster.leader()
  t.match(await cli(leader, 'webhook remove'), { code: 0, stdout: 'removed the webhook' })
  t.match((await cli(leader, 'log')).stdout, /removed the webhook.*set the webhook/s)
  t.match((await cli(leader, 'diff 1')).stdout, 'webhook')
  await cli(leader, 'status --json')
  const logs = cluster.nodes.map(({ agentLog }) => readFileSync(agentLog, 'utf8'))
  t.match(logs.join(), 'the webhook fails')
  for (const secret of [SECRET, receiver.origin])
    t.notOk([...outputs, ...logs].join().includes(secret), secret)
})
