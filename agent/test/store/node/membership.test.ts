import t from 'tap'
import {
  type Configuration,
  EMPTY_CONFIGURATION,
  initialConfiguration,
  type MembershipChange,
} from '../../../src/raft/configuration.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { decodeNotice } from '../../../src/store/node/divergence.ts'
import { Membership } from '../../../src/store/node/membership.ts'
import type {
  PeerLink,
  Transport,
  Membership as TransportMembership,
} from '../../../src/store/peers/transport.ts'

const address = (id: string) => {
  return { id: asNodeId(id), address: `${id}:1`, raftBind: `${id}:2`, gateway: null }
}
const INITIAL_MEMBERS = ['a', 'b', 'c'].map(address)

/** A configuration of these members with their incarnations; '' means unknown. */
function configuration(members: Readonly<Record<string, string>>): Configuration {
  const initial = initialConfiguration(Object.keys(members).map(address))
  const rows = initial.members.map(row => ({ ...row, incarnation: members[row.id] ?? '' }))
  return { ...initial, members: rows }
}

function started(at: Configuration, { joins = false, own = address('a') } = {}) {
  const updates: TransportMembership[] = []
  const links: PeerLink[] = []
  const notices: { readonly to: string; readonly notice: Uint8Array }[] = []
  const found: Record<string, string> = {}
  const transport = {
    notify: (to: string, notice: Uint8Array) => notices.push({ to, notice }),
    addAddress: (peer: string, raftBind: string) => {
      found[peer] = raftBind
    },
    setMembership: (membership: TransportMembership) => updates.push(membership),
    links: () => links,
  } as Partial<Transport> as Transport
  const { id, ...addresses } = own
  const membership = new Membership({
    identity: { clusterId: 'test', nodeId: id, incarnation: `${id}-1` },
    addresses,
    initialMembers: joins ? null : INITIAL_MEMBERS,
    transport,
  })
  membership.start(at)
  const last = () => {
    const { members = [], mayBeStale, removed } = updates.at(-1) ?? {}
    return {
      ids: members.map(member => member.id).join(''),
      open: mayBeStale,
      left: [...(removed ?? [])].join(''),
    }
  }
  return { membership, updates, links, last, transport, notices, found }
}

t.test('the transport gets a membership change only when this node has caught up', async t => {
  const { membership, updates, last } = started(initialConfiguration(INITIAL_MEMBERS))
  t.strictSame(last(), { ids: 'abc', open: true, left: '' })
  membership.onApplied([configuration({ a: 'a-1', b: 'b-1' })])
  membership.onApplied([configuration({ a: 'a-1', b: 'b-1', c: 'c-2' })])
  t.equal(updates.length, 1)
  t.equal(
    membership.members.find(({ id }) => id === 'c')?.identified,
    true,
    'the status shows it at once',
  )
  membership.setLeader(asNodeId('b'), true)
  membership.setLeader(asNodeId('b'), true)
  t.equal(updates.length, 2)
  t.strictSame(last(), { ids: 'abc', open: false, left: 'c' }, 'c is a member again, as a new node')
  membership.onApplied([configuration({ a: 'a-1', b: 'b-1' })])
  t.strictSame(last(), { ids: 'ab', open: false, left: 'c' })
  membership.setLeader(null, false)
  t.strictSame(last(), { ids: 'ab', open: true, left: '' }, 'another node may lead by now')
})

t.test(
  'a node that lags believes a voter that it knows about the incarnation of the leader',
  async t => {
    const voter = started(configuration({ a: 'a-1', b: 'b-1', c: 'c-2' }))
    voter.membership.setLeader(asNodeId('c'), true)
    const lagging = started(configuration({ a: 'a-1', b: 'b-1', c: 'c-1' }))
    const hear = (from: string) => {
      for (const { notice } of voter.notices) lagging.membership.onNotice(asNodeId(from), notice)
      return lagging.updates.at(-1)?.vouchedLeader
    }
    t.equal(hear('x'), undefined, 'not a stranger')
    t.same(hear('b'), { id: 'c', incarnation: 'c-2' })
    lagging.membership.setLeader(asNodeId('c'), true)
    t.equal(lagging.updates.at(-1)?.vouchedLeader, undefined, 'until it has caught up')
  },
)

t.test('a membership without this node locks out no one', async t => {
  const { membership, last } = started(EMPTY_CONFIGURATION, { joins: true })
  t.strictSame(last(), { ids: '', open: true, left: '' })
  membership.setJoinPeers([{ id: asNodeId('b'), raftBind: 'b:2' }])
  t.strictSame(
    last(),
    { ids: 'b', open: true, left: '' },
    'connects to the members that let it join',
  )
  for (const former of [
    { b: 'b-1', c: '' },
    { a: 'a-0', b: 'b-1' },
    { a: '', b: 'b-1' },
  ]) {
    membership.onApplied([configuration(former)])
    membership.setLeader(asNodeId('b'), true)
    t.hasStrict(last(), { ids: 'b', open: true }, JSON.stringify(former))
    membership.setLeader(null, false)
  }
  membership.onApplied([configuration({ a: 'a-1', b: 'b-1' })])
  membership.setLeader(asNodeId('b'), true)
  t.match(last(), { ids: 'ab', open: false })
})

t.test(
  'a leader reports new identities and addresses, one by one, but not those of removed members',
  async t => {
    const { membership } = started(initialConfiguration(INITIAL_MEMBERS))
    const asked: MembershipChange[] = []
    let answer = (): void => {}
    const change = (wanted: MembershipChange) => {
      asked.push(wanted)
      return new Promise<void>(resolve => {
        answer = resolve
      })
    }
    const next = async () => {
      answer()
      await new Promise(resolve => setImmediate(resolve))
      membership.reportIdentities(change)
      return asked.at(-1)
    }
    t.hasStrict(
      await next(),
      { kind: 'identify', id: 'a', incarnation: 'a-1', address: 'a:1' },
      'itself',
    )
    membership.reportIdentities(change)
    t.equal(asked.length, 1, 'one report at a time')
    membership.onApplied([configuration({ a: 'a-1', b: '', c: 'c-1' })])
    await next()
    t.equal(asked.length, 1, 'no other peer has connected')
    membership.onPeerConnected({ ...address('b'), incarnation: 'b-1' })
    membership.onPeerConnected({ ...address('c'), incarnation: 'c-1', gateway: 'http://c' })
    t.hasStrict(await next(), { id: 'b', incarnation: 'b-1' })
    membership.onApplied([configuration({ a: 'a-1', b: 'b-1', c: 'c-1' })])
    t.hasStrict(await next(), { id: 'c', gateway: 'http://c' }, 'a changed address')
    membership.onApplied([
      configuration({ a: 'a-1', b: 'b-1' }),
      configuration({ a: 'a-1', b: 'b-1', c: '' }),
    ])
    await next()
    t.equal(asked.length, 3, 'nothing is known of the new c yet')
  },
)

t.test('a leader learns from the others where a member is that it cannot find itself', async t => {
  const all = configuration({ a: 'a-1', b: 'b-1', c: 'c-1' })
  const moved = (id: string) => ({ ...address(id), raftBind: `${id}-new:2` })
  const leader = started(all, { own: moved('a') })
  const asked: MembershipChange[] = []
  const report = () => {
    leader.membership.reportIdentities(async change => {
      asked.push(change)
    })
  }
  report()
  t.strictSame(asked, [], 'nobody has reached the leader at its new address yet')

  const follower = started(all, { own: address('b') })
  follower.membership.onPeerConnected({ ...moved('a'), incarnation: 'a-1' })
  follower.membership.onPeerConnected({ ...moved('c'), incarnation: 'c-1' })
  follower.membership.shareAddresses(asNodeId('a'), 0)
  follower.membership.shareAddresses(asNodeId('a'), 1)
  t.strictSame(
    follower.notices.map(({ to }) => to),
    ['a', 'a'],
    'one notice for each moved member, not at each call',
  )
  for (const { notice } of follower.notices) {
    t.equal(decodeNotice(notice), null, 'it is not taken for a notice of another kind')
    leader.membership.onNotice(asNodeId('b'), notice)
  }
  t.strictSame(leader.found, { c: 'c-new:2' })
  report()
  t.hasStrict(asked, [{ kind: 'identify', id: 'a', incarnation: 'a-1', raftBind: 'a-new:2' }])
})

t.test('what a removed member reported does not count for a new one with its name', async t => {
  const { membership } = started(configuration({ a: 'a-1', b: 'b-1', c: 'c-1' }))
  const asked: MembershipChange[] = []
  membership.setLeader(asNodeId('b'), true)
  membership.onApplied([configuration({ a: 'a-1', b: 'b-1' })])
  membership.setLeader(null, false)
  // The leader is down. Until the next one is known, the removed c may connect.
  membership.onPeerConnected({ ...address('c'), incarnation: 'c-1' })
  membership.setLeader(asNodeId('b'), true)
  membership.onApplied([configuration({ a: 'a-1', b: 'b-1', c: '' })])
  membership.reportIdentities(async change => asked.push(change))
  t.strictSame(asked, [])
  membership.onPeerConnected({ ...address('c'), incarnation: 'c-2' })
  membership.reportIdentities(async change => asked.push(change))
  t.hasStrict(asked, [{ kind: 'identify', id: 'c', incarnation: 'c-2' }])
})
