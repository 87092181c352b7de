import t from 'tap'
import {
  type BriefStatus,
  parseBriefStatus,
  type RoutingInput,
  routeByRefusal,
  routeByRelay,
  routeWrite,
  wasNotSent,
} from '../src/write-route.ts'

const leader = { id: 'node1', http: '10.0.0.1:8185', gateway: 'https://one.example/' }
const status: BriefStatus = { me: { id: 'node0' }, leader, forwards: false }

const members = 'node1=10.0.0.1:8185,node2=10.0.0.2:8185'

function input(changed: Partial<RoutingInput>): RoutingInput {
  return { status, mode: 'proxy', members, target: '/key/a%2Fb', ...changed }
}

t.test('a write goes to the upstream of the leader', async t => {
  t.strictSame(routeWrite(input({})), { kind: 'upstream', name: 'raft_to_node1', to: 'node1' })
  const leading = { ...status, me: { id: 'node1' } }
  const local = { kind: 'upstream', name: 'raft_local', to: 'node1' }
  t.strictSame(routeWrite(input({ status: leading })), local)
  t.strictSame(routeWrite(input({ status: { ...leading, forwards: true } })), local)
  t.strictSame(
    routeWrite(input({ status: leading, mode: 'redirect' })),
    local,
    'a leader does not redirect to itself',
  )
})

t.test('a leader without an upstream is reached by its address', async t => {
  for (const members of [
    '',
    'node1',
    'node2=10.0.0.1:8185',
    'anode1=10.0.0.1:8185,node1=10.0.0.1:81850',
    'node1=10.0.0.7:8185',
  ]) {
    const byAddress = { kind: 'upstream', name: leader.http, to: 'node1' }
    t.strictSame(routeWrite(input({ members })), byAddress, members)
  }
})

t.test('if the agent forwards writes, it gets all writes for leaders on other hosts', async t => {
  const forwarded = { kind: 'upstream', name: 'raft_forwarder', to: 'node1' }
  const forwarding = { ...status, forwards: true }
  for (const members of ['', 'node1', 'node1=10.0.0.1:8185', 'node1=10.0.0.7:8185']) {
    t.strictSame(routeWrite(input({ members, status: forwarding })), forwarded, members)
  }
})

t.test('redirect mode joins the public URL and the raw target with one slash', async t => {
  const url = 'https://one.example/key/a%2Fb'
  t.strictSame(routeWrite(input({ mode: 'redirect' })), { kind: 'redirect', url })
  const withoutUrl = { ...status, leader: { ...leader, gateway: null } }
  const forwarded = { kind: 'upstream', name: 'raft_to_node1', to: 'node1' }
  t.strictSame(routeWrite(input({ mode: 'redirect', status: withoutUrl })), forwarded)
})

t.test('while nobody leads, the agent on this host gets the write and holds it', async t => {
  const election = { ...status, leader: null }
  const held = { kind: 'upstream', name: 'raft_local', to: '' }
  t.strictSame(routeWrite(input({ status: election })), held)
  t.strictSame(routeWrite(input({ status: { ...election, forwards: true } })), held)
  t.strictSame(routeWrite(input({ status: election, mode: 'redirect' })), held)
})

t.test('a refusal sends the write to the forwarder if it names another node', async t => {
  t.match(routeByRefusal('node0', 'node1'), { name: 'raft_forwarder', to: 'node1' })
  for (const named of ['node0', '', undefined, 'node1;', 'node1, node2'])
    t.equal(routeByRefusal('node0', named), null, `${named}`)
})

t.test('without an agent there is no route', async t => {
  t.match(routeByRelay(null), { kind: 'none', code: 'AGENT_DOWN' })
})

t.test('the agent’s brief status is parsed, unknown fields are ignored', async t => {
  const text = JSON.stringify({ ...status, term: 7, more: true })
  t.strictSame(parseBriefStatus(200, text), status)
  const forwarding = { ...status, forwards: true }
  t.strictSame(parseBriefStatus(200, JSON.stringify({ ...status, relay: true })), forwarding)
  const withoutForwarder = JSON.stringify({ me: status.me, leader })
  t.strictSame(parseBriefStatus(200, withoutForwarder), status, 'an agent that cannot forward')
  const election = { me: { id: 'node0' }, leader: null, forwards: false }
  t.strictSame(parseBriefStatus(200, JSON.stringify(election)), election)
  const ipv6 = { ...status, leader: { id: 'node1', http: '[::1]:80', gateway: null } }
  t.strictSame(parseBriefStatus(200, JSON.stringify(ipv6)), ipv6)
})

t.test('any other answer of the agent is treated as no answer', async t => {
  t.equal(parseBriefStatus(502, JSON.stringify(status)), null)
  for (const text of [undefined, '', '{', 'null', '[]', '7', '{"me":{}}', '{"me":{"id":"a"}}']) {
    t.equal(parseBriefStatus(200, text), null, `${text}`)
  }
})

t.test('no id or address of a status can become syntax in a variable or a header', async t => {
  const withLeader = (changed: object) =>
    parseBriefStatus(200, JSON.stringify({ ...status, leader: { ...leader, ...changed } }))
  for (const http of ['', 'host', 'h:1/x', 'h:1 ', 'u@h:1', 'h:123456', 'unix:/x', 7, null]) {
    t.equal(withLeader({ http }), null, `http ${http}`)
  }
  for (const id of ['', 'a,b', 'a b', 'a/b', 'x'.repeat(65), 7]) {
    t.equal(withLeader({ id }), null, `id ${id}`)
  }
  for (const gateway of ['javascript:x', 'http://a b', 'http://a\r\nX: 1', 'ftp://a', '', 7]) {
    t.equal(withLeader({ gateway })?.leader?.gateway, null, `gateway ${gateway}`)
  }
})

t.test('a write counts as not sent only if the last attempt sent no byte', async t => {
  for (const unsent of ['0', '246 : 0', '246, 0', '246 : ', '', undefined]) {
    t.equal(wasNotSent(unsent), true, `${unsent}`)
  }
  for (const sent of ['246', '0 : 246', '0, 246', '10', '246 : 10']) {
    t.equal(wasNotSent(sent), false, sent)
  }
})
