import t from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { FilePeerIdentities, MemoryPeerIdentities } from '../../../src/store/peers/admission.ts'
import { greetingFrame } from '../../../src/store/peers/handshake.ts'
import { addressesOf, freePort, heartbeat, membersAt, node0, node1 } from './harness.ts'
import { freePorts, identity, raw, started } from './tcp-harness.ts'

t.test(
  'the transport connects to a member that is added, and to the new address of one that moved',
  async t => {
    const ports = await freePorts()
    const a = await started(t, node0, new Map([...ports].slice(0, 1)))
    const b = await started(t, node1, ports)
    await until('not a member yet', () =>
      /node0 is not a member|node1 is not a member/.test(b.error(node0)),
    )
    t.same(a.transport.links(), [])
    a.transport.setMembership({ members: membersAt(ports), mayBeStale: false })
    await until('connected in both directions', () => a.connected(node1) && b.connected(node0))
    t.match(a.recorder.connected, [
      { ...addressesOf(node1, ports.get(node1)), incarnation: 'node1-1' },
      { id: node1, incarnation: 'node1-1' },
    ])
    const moved = new Map(ports).set(node1, await freePort())
    await b.transport.close()
    const again = await started(t, node1, moved)
    a.transport.setMembership({ members: membersAt(moved), mayBeStale: false })
    await until('connected at the new address', () => a.connected(node1) && again.connected(node0))
    a.transport.send([heartbeat(node0, node1, 1)])
    await until('a message arrives there', () => again.recorder.messages.length === 1)
  },
)

t.test(
  'a removed member is refused with the reason in both directions, and its incarnation is forgotten',
  async t => {
    const directory = t.testdir()
    const ports = await freePorts()
    const identities = await FilePeerIdentities.open(directory)
    const a = await started(t, node0, ports, { identities })
    const b = await started(t, node1, ports)
    await until('connected', () => a.connected(node1) && b.connected(node0))
    const others = membersAt(ports).filter(member => member.id !== node1)
    a.transport.setMembership({ members: others, mayBeStale: false })
    t.notOk(a.transport.links().some(link => link.peer === node1))
    await until(
      'the removed node knows the reason',
      () => b.error(node0) === 'refused: node1 is not a member in the configuration of node0',
    )
    t.equal(b.transport.links().find(link => link.peer === node0)?.refused, true)
    await until('also for the other connection', () =>
      b.lines.some(line => line.includes('refused by it: node1 is not')),
    )
    b.transport.send([heartbeat(node1, node0, 1)])
    await until('its messages are dropped', () => b.recorder.unreachable.length > 0)
    t.same(a.recorder.messages, [])
    const lines = a.lines.filter(line => line.includes('refused node1'))
    t.equal(lines.length, 1, 'logged once, although it connects again and again')
    await b.transport.close()
    const wiped = await started(t, node1, ports, {
      identity: identity(node1, { incarnation: 'new' }),
    })
    // By then node0 has also read the last greeting of `b`, which would otherwise be the first of the new member.
    await until('the new one is refused too', () =>
      /node1 is not a member/.test(wiped.error(node0)),
    )
    a.transport.setMembership({ members: membersAt(ports), mayBeStale: false })
    await until(
      'added again, it may have a new data directory',
      () => a.connected(node1) && wiped.connected(node0),
    )
    t.equal(await (await FilePeerIdentities.open(directory)).verify(node1, 'new'), null)
  },
)

t.test(
  'B17 the incarnation in the configuration takes precedence over the one seen first',
  async t => {
    const ports = await freePorts()
    const identities = new MemoryPeerIdentities()
    await identities.record(node1, 'an earlier one')
    const a = await started(t, node0, ports, { identities })
    const b = await started(t, node1, ports)
    await until('refused', () => /node1 has restarted/.test(a.error(node1)))
    const recorded = (incarnation: string) =>
      membersAt(ports).map(member => (member.id === node1 ? { ...member, incarnation } : member))
    a.transport.setMembership({ members: recorded('node1-1'), mayBeStale: false })
    await until(
      'the recorded incarnation is accepted',
      () => a.connected(node1) && b.connected(node0),
    )
    a.transport.setMembership({ members: recorded('node1-2'), mayBeStale: true })
    await until('and refused when another one is recorded', () =>
      /node1 has restarted/.test(b.error(node0)),
    )
    await until('on both connections', () => !a.connected(node1))
    t.equal(await identities.verify(node1, 'node1-1'), null, 'nothing was recorded of node1-2')
  },
)

t.test(
  'a node whose member list may be out of date accepts unlisted nodes as provisional members',
  async t => {
    const ports = await freePorts()
    const own = membersAt(ports).filter(member => member.id === node1)
    const a = await started(t, node0, ports)
    const b = await started(t, node1, ports)
    b.transport.setMembership({ members: own, mayBeStale: true })
    await until(
      'accepted, and connected in both directions',
      () => a.connected(node1) && b.connected(node0),
    )
    b.transport.send([heartbeat(node1, node0, 7)])
    await until('a message arrives there', () => a.recorder.messages.length === 1)
    b.transport.setMembership({ members: own, mayBeStale: false })
    await until('refused once the list is current', () => /not a member/.test(a.error(node1)))
    t.same(b.transport.links(), [])
    b.transport.setMembership({ members: own, mayBeStale: true })
    await until('accepted again', () => a.connected(node1) && b.connected(node0))
    await a.transport.close()
    await until(
      'no more attempts to connect to a provisional member that has left',
      () => b.transport.links().length === 0,
    )
  },
)

t.test(
  'onPeerDown is called for a peer whose process has ended, not for one that is silent or refuses us',
  async t => {
    const ports = await freePorts()
    const a = await started(t, node0, ports)
    const b = await started(t, node1, ports)
    await until('connected', () => a.connected(node1) && b.connected(node0))
    t.same(a.recorder.down, [], 'node2 was never connected')
    await b.transport.close()
    await until('reported', () => a.recorder.down.length > 0)
    const end = performance.now() + 200
    await until('time for more attempts', () => performance.now() > end)
    t.same(a.recorder.down, [node1], 'once')
    const again = await started(t, node1, ports)
    await until('connected again', () => a.connected(node1) && again.connected(node0))
    const others = membersAt(ports).filter(member => member.id !== node0)
    again.transport.setMembership({ members: others, mayBeStale: false })
    await until('the peer has removed this node', () => /not a member/.test(a.error(node1)))
    t.same(a.recorder.down, [node1], 'its process is still running')
  },
)

t.test('a handshake with a malformed address is refused', async t => {
  const ports = await freePorts()
  const b = await started(t, node1, ports)
  for (const change of [{ address: 'nowhere' }, { address: ':80' }, { raftBind: 'a:0' }]) {
    const hello = greetingFrame('hello', { ...identity(node0), ...change }, node1)
    const peer = await raw(t, ports.get(node1) ?? 0, hello)
    await until('closed', () => peer.closed())
    t.equal(peer.text(), '')
  }
  t.match(b.lines.join('\n'), /malformed address/)
})
