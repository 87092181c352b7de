/** One query for all gateways: members over a `send` that pretends, edges over a tree in memory. */
import { once } from 'node:events'
import t, { type Test } from 'tap'
import { z } from 'zod'
import type { SendToAgent } from '../../src/platform/agent-client.ts'
import type { GatewayRequest, Gathered, Topic } from '../../src/platform/gather/topic.ts'
import { asNodeId } from '../../src/raft/types.ts'
import { MemoryTree } from '../server/edges/memory-tree.ts'
import { SimulatedNode } from '../server/http/simulated-node.ts'
import { gatherOf } from './gather-fixture.ts'

const text = z.string().max(20)
const REQUEST: GatewayRequest<string> = { path: '/x', timeoutMs: 50, parse: text.parse }

/** The address says how an agent behaves. */
const send: SendToAgent = async ({ address }, { path, headers, signal }) => {
  const reply = (status: number, json: unknown) => ({
    status,
    headers: {},
    body: JSON.stringify(json),
  })
  if (address === 'good' || address === 'e1')
    return reply(200, `got ${headers?.['X-Consul-Token']}`)
  if (address === 'old' && path === '/status') return reply(200, 'its status')
  if (address === 'old') return reply(404, { detail: 'no such route' })
  if (address === 'busy') return reply(503, { detail: 'not serving' })
  if (address === 'foreign') return reply(200, 7)
  if (address === 'hanging') await once(signal, 'abort')
  throw Object.assign(new Error('failed'), { code: 'ECONNREFUSED' })
}

function topicOf(own: string, more: Partial<Topic<null, string>> = {}): Topic<null, string> {
  return {
    own: () => own,
    members: { request: () => REQUEST },
    edges: { name: 'x', timeoutMs: 1_000, question: () => null, value: text.parse },
    ...more,
  }
}

/** node0, members with these addresses, and edges with these responses. */
function clusterOf(t: Test, addresses: readonly string[], edges: Record<string, string> = {}) {
  const node = new SimulatedNode()
  // The time limit of a request does not keep the process alive.
  const alive = setInterval(() => {}, 1_000)
  t.teardown(() => clearInterval(alive))
  node.members = ['own', ...addresses].map((address, at) => ({
    id: asNodeId(`node${at}`),
    address,
    raftBind: '',
    gateway: null,
    role: 'voter',
    identified: true,
  }))
  const tree = new MemoryTree()
  const join = (self: string, parent: string | null) =>
    gatherOf({ self, node, send, tree: { ...tree.add(self, parent), send } })
  const gather = join('node0', null)
  for (const [name, own] of Object.entries(edges)) join(name, 'node0').topic(topicOf(own))
  return { gather, tree, join }
}

function linesOf({ responses }: Gathered<string>): string[] {
  return responses.map(({ nodes, value, silence }) =>
    silence === null ? `${nodes} ${value}` : `${nodes} ${silence.reason}`,
  )
}

t.test('every member has a value or a reason, whatever its agent does', async t => {
  const { gather } = clusterOf(t, ['good', 'old', 'busy', 'foreign', 'hanging', 'down', ''])
  const { responses } = await gather.topic(topicOf('own'))(null, { token: 'secret' })
  t.strictSame(
    responses.map(({ value, silence }) => value ?? Object.values(silence).join(', ')),
    [
      'own',
      'got secret',
      'agent-too-old, it runs an older release: upgrade it, 404',
      'agent-error, not serving, 503',
      'agent-down, the response at its address is not that of an agent: check which program listens there, ',
      'agent-down, no response in 0.05 s, , true',
      'agent-down, connection refused, ',
      'agent-down, it has not connected to the cluster yet, ',
    ],
  )
})

t.test(
  'edges come with the members, folded; one that is off or says too much is silent',
  async t => {
    const edges = { e1: 'same', e2: 'same', e3: 'other', e4: 'same', e5: 'x'.repeat(21) }
    const { gather, tree } = clusterOf(t, ['down'], edges)
    tree.off.add('e4')
    const query = gather.topic(topicOf('own'))
    const members = ['node0 own', 'node1 agent-down']
    const ofEdges = ['e1,e2 same', 'e3 other', 'e4,e5 edge-offline']
    t.strictSame(linesOf(await query(null)), [...members, ...ofEdges])
    t.strictSame(linesOf(await query(null, { withEdges: false })), members)
    t.strictSame(linesOf(await query(null, { withMembers: false })), ofEdges)
    const among = (name: string): boolean => ['node0', 'e2', 'e5'].includes(name)
    t.strictSame(linesOf(await query(null, { among })), ['node0 own', 'e2 same', 'e5 edge-offline'])
  },
)

t.test('the tree is asked only for an edge that is wanted, and once for many askers', async t => {
  const { gather, join } = clusterOf(t, [])
  let asked = 0
  const edges = { name: 'x', timeoutMs: 1_000, reuseMs: 60_000, question: () => null }
  const topic = { own: () => `${++asked}`, edges: { ...edges, value: text.parse } }
  join('e1', 'node0').topic(topic)
  const query = gather.topic(topic)
  await query(null, { among: name => name === 'node0' })
  t.equal(asked, 0)
  const results = [...(await Promise.all([query(null), query(null)])), await query(null)]
  t.strictSame(results.flatMap(linesOf), ['e1 1', 'e1 1', 'e1 1'])
})

t.test('an edge that is cut off knows its own response, and blames nobody', async t => {
  const { tree, join } = clusterOf(t, [], { e1: 'same' })
  const gather = join('e2', 'node0')
  tree.off.add('e1').add('e2')
  const gathered = await gather.topic(topicOf('mine'))(null)
  t.ok(gathered.isCutOff)
  t.strictSame(linesOf(gathered), ['node0 not-reachable', 'e2 mine', 'e1 cut-off'])
  tree.off.clear()
  const alone = await gather.topic(topicOf('mine', { isForMembers: true }))(null)
  t.strictSame([alone.isCutOff, linesOf(alone)], [true, ['e2 mine']])
})

t.test('one gateway is asked by name, and an edge gets no token', async t => {
  const { gather } = clusterOf(t, ['good', 'old'], { e1: '' })
  const ask = async (name: string, more: Partial<GatewayRequest<string>> = {}) => {
    const outcome = await gather.ask(name, { ...REQUEST, token: 'a', own: () => 'own', ...more })
    return outcome && (outcome.value ?? outcome.silence.detail)
  }
  t.strictSame(await Promise.all(['node0', 'node1', 'e1', 'e9'].map(name => ask(name))), [
    'own',
    'got a',
    'got undefined',
    null,
  ])
  t.equal(
    await ask('node1', { senderOf: () => 'node7' }),
    'another node, node7, answers at its address',
  )
  t.equal(await ask('e1', { parseOfEdge: () => 'bounded' }), 'bounded')
})

t.test('a member that was late gets little time until it responds again', async t => {
  const { gather } = clusterOf(t, [])
  const pending: ((value: string) => void)[] = []
  const patience = { firstMs: 200, againMs: 0 }
  const own = () => new Promise<string>(resolve => pending.push(resolve))
  const query = gather.topic(topicOf('', { own, members: { request: () => REQUEST, patience } }))
  const answeredAfter = async (ms: number): Promise<string[]> => {
    const gathered = query(null)
    const resolve = pending.at(-1)
    const answered = new Promise(done => setTimeout(() => done(resolve?.('here')), ms))
    return linesOf((await Promise.all([gathered, answered]))[0])
  }
  t.strictSame(linesOf(await query(null)), ['node0 agent-down'])
  t.strictSame(await answeredAfter(20), ['node0 agent-down'])
  t.strictSame(await answeredAfter(20), ['node0 here'])
})
