/** The rules of join tokens, with Raft's own planning of a change, and without agents. */
import t from 'tap'
import {
  type ClusterState,
  listTokens,
  planAdmission,
  planTokenCleanup,
  planTokenEntry,
} from '../../../src/cluster/join/admission.ts'
import { newCa } from '../../../src/cluster/join/ca.ts'
import {
  createJoinToken,
  isValidTokenProof,
  parseJoinToken,
  readTokenFacts,
  tokenProof,
} from '../../../src/cluster/join/join-token.ts'
import type { AdmissionRequest, TokenEntry } from '../../../src/cluster/join/messages.ts'
import { assert } from '../../../src/lib/pure/assert.ts'
import {
  type Configuration,
  initialConfiguration,
  type MembershipChange,
  planChange,
} from '../../../src/raft/configuration.ts'
import { LEDGER_LEVEL, type LedgerEdit } from '../../../src/raft/ledger.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { keysOf } from '../../../src/store/peers/member-keys.ts'

const HOUR_MS = 3_600_000
const tokenOf = (role: TokenEntry['role'], uses: number | null): TokenEntry => {
  return { hash: role, role, uses, expires: HOUR_MS, revoked: false }
}

class Cluster {
  nowMs = 0
  #configuration: Configuration = {
    ...initialConfiguration(
      ['n1', 'n2'].map(id => ({ id: asNodeId(id), address: '', raftBind: id, gateway: null })),
    ),
    featureLevel: LEDGER_LEVEL,
  }

  constructor(...tokens: readonly TokenEntry[]) {
    for (const token of tokens) this.enter(token)
  }

  get state(): ClusterState {
    const { members, ledger = new Map<string, string>() } = this.#configuration
    const below = (prefix: string) => [...ledger].filter(([name]) => name.startsWith(prefix))
    return {
      members: members.map(member => ({ ...member, identified: member.incarnation !== '' })),
      ledger: {
        get: name => ledger.get(name) ?? null,
        list: prefix => new Map(below(prefix).map(([n, value]) => [n.slice(prefix.length), value])),
      },
      nowMs: this.nowMs,
    }
  }

  get tokens(): readonly string[] {
    return listTokens(this.state).tokens.map(
      it => `${it.hash} ${it.revoked ? 'revoked' : it.usesLeft} [${it.joined}]`,
    )
  }

  change(change: MembershipChange | null): void {
    const plan = change && planChange(this.#configuration, change)
    if (plan?.kind === 'refused') throw new Error(plan.why)
    if (plan?.kind === 'changed') this.#configuration = plan.configuration
  }

  write(...ledger: readonly LedgerEdit[]): void {
    this.change({ kind: 'ledger', ledger })
  }

  enter(token: TokenEntry): void {
    this.write(...planTokenEntry(this.state, token, 'n1'))
  }

  plan(token: TokenEntry, name: string, more: Partial<AdmissionRequest> = {}) {
    const host = { names: [name], raftBind: name, key: name, voter: token.role === 'voter' }
    return planAdmission(this.state, { token, step: 'join', ...host, ...more }).change
  }

  join(...request: Parameters<Cluster['plan']>): void {
    this.change(this.plan(...request))
  }

  connect(name: string): void {
    const found = { incarnation: 'x', address: '', raftBind: name, gateway: null }
    this.change({ kind: 'identify', id: asNodeId(name), ...found })
  }
}

t.test('a token admits its role only', async t => {
  const voter = tokenOf('voter', 1)
  const replica = tokenOf('replica', 1)
  const cluster = new Cluster(voter, replica)
  for (const step of ['check', 'join'] as const) {
    t.throws(() => cluster.join(replica, 'a', { step, voter: true }), /for a replica.*--voter/)
    t.throws(() => cluster.join(voter, 'a', { step, voter: false }), /for a voter.*--replica/)
  }
  const claim = { ...replica, role: 'voter' } as const
  t.throws(() => cluster.join(claim, 'a'), /for a replica/, 'the record decides')
  cluster.join(voter, 'a')
  cluster.join(replica, 'b')
  t.throws(() => cluster.join(replica, 'a'), /address of the member a/, 'nor in place of a learner')
  t.match(cluster.state.members.slice(0, 2), [{ role: 'learner' }, { role: 'edge' }])
})

t.test('a use is counted once', async t => {
  const token = tokenOf('replica', 1)
  const cluster = new Cluster(token)
  t.equal(cluster.plan(token, 'a', { step: 'check' }), null)
  const first = cluster.plan(token, 'a')
  const second = cluster.plan(token, 'b')
  cluster.change(first)
  t.throws(() => cluster.change(second), /came first/, 'two hosts at once')
  t.throws(() => cluster.join(token, 'b', { step: 'check' }), /used up/)
  cluster.join(token, 'a')
  cluster.join(token, 'a', { key: 'again' })
  cluster.enter(token)
  t.strictSame(cluster.tokens, ['replica 0 [a]'], 'a lost response, a second try, a second entry')
  t.strictSame(keysOf(cluster.state.ledger, asNodeId('a')), ['again'])
  t.throws(() => cluster.join(token, 'a'), /is revoked/, 'the key of the first try')
  t.equal(cluster.plan(token, 'a', { step: 'withdraw' }), null, 'the first try withdraws nothing')
  for (const _ of [1, 2]) cluster.join(token, 'a', { step: 'withdraw', key: 'again' })
  t.strictSame([cluster.tokens, cluster.state.members.length], [['replica 1 []'], 2])
  cluster.join(token, 'b')
  cluster.connect('b')
  for (const step of ['join', 'withdraw'] as const) {
    t.throws(() => cluster.join(token, 'b', { step }), /address of the member b/)
  }
  cluster.change({ kind: 'remove', id: asNodeId('b') })
  cluster.join(token, 'b', { step: 'withdraw' })
  t.throws(() => cluster.join(token, 'b'), /used up/, 'a removal gives no use back')
})

t.test('a used token does not take over the host of another token', async t => {
  const used = tokenOf('replica', 1)
  const other = { ...tokenOf('replica', 1), hash: 'other' }
  const cluster = new Cluster(used, other)
  cluster.join(used, 'a')
  cluster.change({ kind: 'remove', id: asNodeId('a') })
  cluster.join(other, 'a', { key: 'other' })
  t.throws(() => cluster.join(used, 'a'), /used up/)
  for (const key of ['a', 'other'])
    t.equal(cluster.plan(used, 'a', { step: 'withdraw', key }), null)
})

t.test('a token ends when it is revoked, expires, or its voter is removed', async t => {
  const voter = tokenOf('voter', 9)
  const replica = tokenOf('replica', 9)
  const cluster = new Cluster(voter, replica)
  const planned = cluster.plan(replica, 'a')
  cluster.enter({ ...replica, revoked: true })
  t.throws(() => cluster.change(planned), /came first/)
  cluster.enter(replica)
  t.throws(() => cluster.join(replica, 'a'), /was revoked/)
  cluster.change({ kind: 'remove', id: asNodeId('n1') })
  t.throws(() => cluster.join(voter, 'n1'), /was revoked/)
  cluster.write(...planTokenCleanup(cluster.state))
  const other = { ...voter, hash: 'other' }
  cluster.write(...planTokenEntry(cluster.state, other, 'n2'))
  cluster.join(other, 'n1')
  cluster.connect('n1')
  cluster.change({ kind: 'promote', id: asNodeId('n1') })
  t.strictSame(cluster.tokens, ['other 8 [n1]', 'replica revoked []', 'voter revoked []'])
  cluster.nowMs = HOUR_MS
  t.throws(() => cluster.join(other, 'b'), /expired/)
  cluster.write(...planTokenCleanup(cluster.state))
  t.equal(cluster.state.ledger.list('join/').size, 0)
})

t.test('a token without a role admits nobody, also if the ledger has its record', async t => {
  const any = tokenOf('any', null)
  const cluster = new Cluster()
  cluster.write({ name: 'join/upgraded-at', value: '0' })
  t.throws(() => cluster.enter(any), /add --voter, --replica or --edge/)
  t.throws(() => cluster.join(any, 'a'), /does not have it/)
  const record = { ...any, usesLeft: null, madeBy: 'n1', joined: [] }
  cluster.write({ name: 'join/token/any', value: JSON.stringify(record) })
  t.throws(() => cluster.join(any, 'a'), /was revoked/)
  t.strictSame(cluster.tokens, ['any revoked []'])
})

t.test('the ledger takes a bounded number of tokens, for a bounded time', async t => {
  const token = tokenOf('replica', 1)
  const cluster = new Cluster()
  for (const expires of [0, 26 * HOUR_MS]) {
    t.throws(() => cluster.enter({ ...token, expires }), /compare the clocks/)
  }
  for (let at = 0; at < 256; at++) cluster.enter({ ...token, hash: String(at) })
  t.throws(() => cluster.enter(token), /256 join tokens/)
  cluster.enter({ ...token, hash: '0', revoked: true })
})

t.test("only a token's secret gives its proof", async t => {
  const ca = await newCa('prod')
  const make = (role: TokenEntry['role']) => {
    const token = parseJoinToken(createJoinToken(ca, new Date(HOUR_MS), role))
    assert(token !== null, 'a new token is whole')
    return token
  }
  for (const role of ['voter', 'replica', 'edge'] as const) {
    const token = make(role)
    const other = make(role)
    t.match(readTokenFacts(token), { role, expires: HOUR_MS })
    t.not(readTokenFacts(token).hash, readTokenFacts(other).hash)
    t.ok(isValidTokenProof(token, 'text', tokenProof(token, 'text')))
    for (const proof of ['', tokenProof(token, 'other'), tokenProof(other, 'text')]) {
      t.notOk(isValidTokenProof(token, 'text', proof))
    }
    for (const id of [token.id.subarray(1), Buffer.concat([token.id, Buffer.of(0)])]) {
      t.notOk(isValidTokenProof({ id }, 'text', tokenProof(token, 'text')))
    }
  }
})
