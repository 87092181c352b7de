/** Recorded keys, revocation and roles, without a network: the leader's edits, and what a node concludes from them. */
import { Socket } from 'node:net'
import t from 'tap'
import { returnRightEdits, selfJoinProblem } from '../../../src/cluster/members/self-join.ts'
import { secretsProblems } from '../../../src/cluster/rotation/problems.ts'
import { assert } from '../../../src/lib/pure/assert.ts'
import {
  type Configuration,
  type MemberRole,
  type MembershipChange,
  planChange,
} from '../../../src/raft/configuration.ts'
import { LEDGER_LEVEL, NO_LINES } from '../../../src/raft/ledger.ts'
import type { Message } from '../../../src/raft/messages.ts'
import { asLogIndex, asNodeId, asTerm, ZERO_POSITION } from '../../../src/raft/types.ts'
import { KeyKeeper } from '../../../src/store/node/key-keeper.ts'
import { replicaMessages } from '../../../src/store/node/replica-messages.ts'
import { roleInCertificate } from '../../../src/store/peers/credentials.ts'
import {
  keyEdits,
  keysOf,
  type Proof,
  returnsEdit,
  returnsIn,
} from '../../../src/store/peers/member-keys.ts'
import type { Membership } from '../../../src/store/peers/transport.ts'
import { Trust } from '../../../src/store/peers/trust.ts'

const a = asNodeId('a')
const b = asNodeId('b')
const c = asNodeId('c')
const r = asNodeId('r')
const x = asNodeId('x')

/** The voters a, b and c, and the replica r. The key of a is `key-a`. */
class Leader {
  readonly inUse = new Map([a, b, c, r].map(id => [id, [`key-${id}`]]))
  readonly #keeper: KeyKeeper
  configuration: Configuration = {
    members: [a, b, c, r].map(id => {
      const role: MemberRole = id === r ? 'edge' : 'voter'
      return { id, role, incarnation: '1', address: `${id}:1`, raftBind: `${id}:2`, gateway: null }
    }),
    outgoing: [],
    featureLevel: LEDGER_LEVEL,
  }

  static async start(shared = ['ca']): Promise<Leader> {
    const leader = new Leader(shared)
    await leader.tick()
    return leader
  }

  constructor(shared: readonly string[]) {
    const inUse = (id: typeof a) => this.inUse.get(id) ?? []
    this.#keeper = new KeyKeeper({ inUse, sharedAuthorities: () => shared })
  }

  get lines() {
    return this.configuration.ledger ?? NO_LINES
  }

  async tick(): Promise<void> {
    this.#keeper.onPeerConnected()
    this.#keeper.tick(this.configuration, 0, async change => this.change(change))
  }

  /** @returns the refusal of the keeper */
  change(wanted: MembershipChange): string | null {
    const change = this.#keeper.complete(this.configuration, wanted)
    if (typeof change === 'string') return change
    const plan = planChange(this.configuration, change)
    assert(plan.kind !== 'refused', JSON.stringify(plan))
    if (plan.kind === 'changed') this.configuration = plan.configuration
    return null
  }

  /** What a node with this configuration thinks of a certificate. */
  judge(proof: Proof, view: Partial<Membership> = {}, dialled: string | null = null) {
    const trust = new Trust()
    const socket = new Socket()
    const { members } = this.configuration
    trust.setMembership({ members, ledger: this.lines, mayBeStale: false, ...view })
    trust.record(socket, proof)
    const refusal = trust.refusalOf(socket, dialled === null ? null : { host: dialled, port: 2 })
    return { refusal, role: trust.hostOf(socket)?.role, isReplica: trust.isReplica(socket) }
  }
}

function proof(node: typeof a, more: Partial<Proof> = {}): Proof {
  return { node, role: null, key: `key-${node}`, issuer: 'ca', ...more }
}

const STALE = { mayBeStale: true }
const ACCEPTED = { refusal: null }
const REVOKED = { refusal: /revoked/, role: 'stranger' }
const DOUBTED = { refusal: /removed voter could have signed/, role: 'stranger' }

t.test('a certificate names one known role, or none', async t => {
  const name = 'URI:raft-nginx://prod/a'
  t.equal(roleInCertificate(name), null)
  t.equal(roleInCertificate(`${name}, URI:raft-nginx-role:replica, DNS:a`), 'replica')
  t.equal(roleInCertificate('URI:raft-nginx-role:guest'), 'unknown')
  t.equal(roleInCertificate('URI:raft-nginx-role:replica, URI:raft-nginx-role:voter'), 'unknown')
})

t.test('the membership decides the role, and the certificate where that is silent', async t => {
  const leader = await Leader.start()
  t.match(leader.judge(proof(r, { role: 'voter' }), STALE), { role: 'replica', isReplica: true })
  t.match(leader.judge(proof(b, { role: 'replica' })), { role: 'voter', isReplica: false })
  t.match(leader.judge(proof(b, { role: 'replica', key: 'other' })), { role: 'stranger' })
  t.match(leader.judge(proof(x, { role: 'replica' }), STALE), { isReplica: true })
  t.match(leader.judge(proof(x, { role: 'voter' }), STALE), { ...ACCEPTED, isReplica: false })
  const vouched = new Map([['key-r', r]])
  t.match(leader.judge(proof(r), { ...STALE, vouched }), { isReplica: false }, 'a promotion')
  t.match(leader.judge(proof(r), { vouched }), { isReplica: true }, 'a current node knows better')
})

t.test('a key renewed by hand is recorded, and removal revokes both', async t => {
  const leader = await Leader.start([])
  t.match(leader.judge(proof(b, { key: 'new' })), ACCEPTED)
  leader.inUse.set(b, ['key-b', 'new'])
  for (const _ of [1, 2]) await leader.tick()
  t.strictSame(keysOf(leader.lines, b), ['new'])
  leader.change({ kind: 'remove', id: b })
  for (const key of ['key-b', 'new']) t.match(leader.judge(proof(b, { key }), STALE), REVOKED)
  t.match(leader.judge(proof(c, { key: 'new-c' })), ACCEPTED, 'no voter had the key of the CA')
})

t.test('after the removal of a voter, its CA counts only for recorded keys', async t => {
  const leader = await Leader.start()
  leader.change({ kind: 'remove', id: r })
  t.match(leader.judge(proof(c, { key: 'new' })), ACCEPTED, 'a replica exposes nothing')
  leader.change({ kind: 'remove', id: b })
  t.match(leader.judge(proof(c)), { ...ACCEPTED, role: 'voter' })
  for (const issuer of ['ca', null]) {
    for (const id of [a, b, x])
      t.match(leader.judge(proof(id, { key: 'new', issuer }), STALE), DOUBTED)
  }
  t.match(leader.judge(proof(c, { key: 'new', issuer: 'next' })), ACCEPTED, 'a new CA')
  t.match(leader.judge(proof(x), STALE), { refusal: /If x is a member.*"Replace a node"/ })
  t.notMatch(leader.judge(proof(x)).refusal, /Replace/, 'a current node knows better')
  const vouched = new Map([['key-x', x]])
  t.match(leader.judge(proof(x), { ...STALE, vouched }), ACCEPTED, 'a voter that joined since')
  leader.change({ kind: 'add', id: b, raftBind: 'b:2', edge: false })
  t.match(leader.judge(proof(b)), REVOKED)
  t.match(leader.judge(proof(b), {}, 'elsewhere'), REVOKED)
  t.match(leader.judge(proof(b), {}, 'b'), ACCEPTED, 'at the address that the operator has named')
})

t.test('voters that leave by joint consensus are revoked too', async t => {
  const leader = await Leader.start()
  leader.change({ kind: 'reconfigure', voters: [a] })
  t.match(leader.judge(proof(b)), ACCEPTED, 'its vote is still needed')
  t.match(leader.judge(proof(a, { key: 'new' })), DOUBTED)
  const plan = planChange(leader.configuration, { kind: 'leave-joint' })
  assert(plan.kind === 'changed', 'the configuration was joint')
  leader.configuration = plan.configuration
  t.match(leader.judge(proof(b), STALE), REVOKED)
  leader.change({ kind: 'add', id: b, raftBind: 'new:2', edge: false })
  t.match([leader.judge(proof(b)), leader.judge(proof(c), STALE)], [REVOKED, REVOKED])
})

t.test('a removed voter is a problem until it is back, or the CA is another', async t => {
  const leader = await Leader.start()
  const named = (ca = 'ca') => {
    const lines = { get: (name: string) => leader.lines.get(name) ?? null, list: () => new Map() }
    const { members } = leader.configuration
    const [problem] = secretsProblems({ lines, members, authorities: () => [ca], waiting: [] })
    return problem?.risk.split(': ')[1] ?? ''
  }
  const add = async (id: typeof a, key: string) => {
    leader.change({ kind: 'add', id, raftBind: `${id}:2`, edge: false })
    leader.inUse.set(id, [key])
    await leader.tick()
  }
  leader.change({ kind: 'remove', id: r })
  t.equal(named(), '', 'a replica')
  for (const id of [b, c]) leader.change({ kind: 'remove', id })
  t.strictSame([named(), named('next')], ['b, c.', ''])
  await add(b, 'key-b')
  await add(c, 'another host')
  t.equal(named(), 'c.')
})

t.test('while the CA is replaced, no key and no member is added', async t => {
  const leader = await Leader.start()
  leader.change({ kind: 'ledger', ledger: [{ name: 'rotation/ca', value: '1' }] })
  t.match(leader.judge(proof(b, { key: 'new', issuer: 'next' })), { refusal: /being replaced/ })
  t.match(leader.change({ kind: 'add', id: x, raftBind: 'x:2', edge: true }), /being replaced/)
})

t.test('the list of revoked keys is bounded, and a forgotten key stays out', async t => {
  const leader = await Leader.start([])
  for (let round = 0; round < 110; round++) {
    const keys = Array.from({ length: 10 }, (_, at) => `${round}-${at}`.padEnd(22, '.'))
    const ledger = keyEdits(leader.lines, x, keys)
    leader.change({ kind: 'add', id: x, raftBind: 'x:2', edge: true, ledger })
    leader.change({ kind: 'remove', id: x })
  }
  t.ok([...leader.lines].join().length < 30_000)
  const first = proof(x, { key: '0-0'.padEnd(22, '.') })
  t.match(leader.judge(first, STALE), { refusal: /removed long ago/ })
  t.match(selfJoinProblem(first, 'replica', { lines: leader.lines, nowMs: 0 }), /long/)
})

t.test('only a node that has left for a repair may add itself', async t => {
  const leader = await Leader.start()
  const at = (nowMs = 0) => ({ lines: leader.lines, nowMs })
  const remove = (isRepair: boolean) => {
    const ledger = returnRightEdits(leader.configuration, r, isRepair, at())
    leader.change({ kind: 'remove', id: r, ledger })
  }
  t.strictSame(returnRightEdits(leader.configuration, r, false, at()), [])
  t.match(selfJoinProblem(proof(x), 'voter', at()), /cannot join by itself/, 'a new certificate')
  remove(true)
  t.equal(selfJoinProblem(proof(r), 'replica', at()), null)
  t.match(selfJoinProblem(proof(r), 'voter', at()), /replica/)
  t.match(selfJoinProblem(proof(r), 'replica', at(3_600_000)), /revoked/)
  const stored = returnsIn(leader.lines).map(right => ({ ...right, until: null }))
  remove(false)
  t.match(selfJoinProblem(proof(r), 'replica', at()), /revoked/)
  leader.change({ kind: 'ledger', ledger: [returnsEdit(leader.lines, stored)] })
  t.match(selfJoinProblem(proof(r), 'replica', at()), /revoked/, 'a right without a deadline')
})

t.test('Raft gets only the replies of a replica, in the present term', async t => {
  const term = asTerm(5)
  const last = asLogIndex(9)
  const head = { from: r, to: a, term }
  const reply = { ...head, kind: 'append-entries-reply', match: last } as const
  const allowed: Message[] = [reply, { ...head, kind: 'read-index', roundId: 1 }]
  const position = { last: ZERO_POSITION, commit: ZERO_POSITION }
  const refused: Message[] = [
    { ...reply, match: asLogIndex(10) },
    { ...reply, term: asTerm(6) },
    { ...head, kind: 'timeout-now' },
    { ...head, kind: 'heartbeat', commit: last, roundId: 0 },
    { ...head, kind: 'append-entries', prev: ZERO_POSITION, entries: [], commit: last },
    { ...head, ...position, kind: 'request-vote', preVote: false, transfer: true, incarnation: '' },
  ]
  const own = { state: { term }, last: { index: last } }
  t.strictSame(replicaMessages([...refused, ...allowed], own), allowed)
})
