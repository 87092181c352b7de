import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, createServer as createTcpServer } from 'node:net'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { SystemClock } from '../../../src/lib/os/clock.ts'
import { type JoinOptions, startJoining } from '../../../src/platform/agent-client.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { type Harness, serve } from '../../server/http/harness.ts'
import { MEMBERS, SimulatedNode } from '../../server/http/simulated-node.ts'

const address = ({ http }: Harness) => `127.0.0.1:${http.port}`

/** A node that joins, with its log lines and the peers it was told to accept. */
function startNode(t: Test, agents: readonly string[], change: Partial<JoinOptions> = {}) {
  const node = new SimulatedNode()
  const lines: string[] = []
  const joinPeers: unknown[] = []
  const write = (_fields: object, line: string) => lines.push(line)
  const end = startJoining({
    id: asNodeId('node3'),
    raftBind: '127.0.0.1:8486',
    voter: true,
    agents,
    node: Object.assign(node, { setJoinPeers: (peers: unknown) => joinPeers.push(peers) }),
    clock: new SystemClock(),
    log: { info: write, warn: write, error: write },
    retryMs: 5,
    ...change,
  })
  t.teardown(end)
  return { node, lines, joinPeers, end }
}

t.test('repeats the request until the first log entries arrive', async t => {
  const one = await serve(t)
  one.node.outcome = { kind: 'change-pending' }
  const { node, lines, joinPeers } = startNode(t, [address(one)])
  await until('the request is repeated', () => one.node.changes.length >= 3)
  t.match(lines, [/^not joined: 127.0.0.1:\d+ answers 503: an earlier membership change/])
  t.equal(lines.length, 1, 'the same failure is logged once')
  one.node.outcome = { kind: 'applied' }
  await until('the node is added', () => lines.length === 2)
  t.same(
    joinPeers[0],
    MEMBERS.map(({ id, raftBind }) => ({ id, raftBind })),
    'it accepts connections from all members',
  )
  const requests = one.node.changes.length
  await until(
    'it keeps asking, since no log entry has arrived',
    () => one.node.changes.length > requests + 1,
  )
  node.applied = 1
  await until('success is logged once', () => lines.length === 2)
  const before = one.node.changes.length
  await new Promise(resolve => setTimeout(resolve, 60))
  t.ok(one.node.changes.length <= before + 1, 'one request may have been on its way')
  t.same(one.node.changes[0], { kind: 'add', id: 'node3', raftBind: '127.0.0.1:8486', edge: false })
})

t.test('warns if the leader does not connect to the address of this node', async t => {
  const one = await serve(t)
  one.node.outcome = { kind: 'applied' }
  const node = Object.assign(new SimulatedNode(), { leader: null, setJoinPeers: () => {} })
  const { lines } = startNode(t, [address(one)], { node })
  await until('the warning', () => lines.length === 2)
  t.match(lines[0], /has added this node; waiting for the leader to connect/)
  t.match(lines[1], /^the leader does not reach .* 127.0.0.1:8486.* raft-nginx remove node3/)
})

t.test('tries the next agent, and logs why the first one failed', async t => {
  const closed = await serve(t)
  const closedAddress = address(closed)
  await closed.http.close()
  const two = await serve(t)
  two.node.outcome = { kind: 'refused', why: 'node3 is already a member' }
  const { lines } = startNode(t, [closedAddress, address(two)], { voter: false })
  await until('a request arrives', () => two.node.changes.length >= 2)
  t.match(lines[0], /^not joined: 127.0.0.1:\d+ does not answer: connect ECONNREFUSED/)
  t.match(lines[1], /answers 409: node3 is already a member/)
  t.match(two.node.changes[0], { edge: true })
})

t.test('says which port is needed if a Raft port or a gateway answers', async t => {
  const detail = '{"detail":"refused by the gateway"}'
  const gateway = createServer((_, response) => response.writeHead(404).end(detail))
  const raftPort = createTcpServer(socket => socket.once('data', () => socket.end()))
  const agents: string[] = []
  for (const server of [gateway, raftPort]) {
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
    t.teardown(() => server.close())
    agents.push(`127.0.0.1:${(server.address() as AddressInfo).port}`)
  }
  const { lines } = startNode(t, agents)
  await until('both have answered', () => lines.length >= 2)
  const advice = `. Is this an agent's HTTP port, "address" in "nodes"?`
  t.match(lines[0], `answers 404: refused by the gateway${advice}`)
  t.match(lines[1], `does not answer: socket hang up${advice}`)
})

t.test('a node with log entries does not ask, and neither does one that was stopped', async t => {
  const one = await serve(t)
  one.node.outcome = { kind: 'unknown' }
  const { end } = startNode(t, [address(one)])
  await until('a request arrives', () => one.node.changes.length > 0)
  end()
  const requests = one.node.changes.length
  const member = new SimulatedNode()
  const withLog = Object.assign(member, { applied: 1, setJoinPeers: () => {} })
  startNode(t, [address(one)], { node: withLog })
  await new Promise(resolve => setTimeout(resolve, 60))
  t.ok(one.node.changes.length <= requests + 1)
})
