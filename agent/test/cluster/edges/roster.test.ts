/** The roster, and the rules of tokens for edges, with hidden keys and with the ledger. */
import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { planEdgeAdmissions } from '../../../src/cluster/join/admission.ts'
import type { Applicant } from '../../../src/cluster/join/messages.ts'
import { assert } from '../../../src/lib/pure/assert.ts'
import { FLOOR_LEVEL } from '../../../src/lib/pure/releases.ts'
import { JOIN_TOKEN_PREFIX } from '../../../src/platform/join-records.ts'
import { Ledger } from '../../../src/platform/ledger.ts'
import { commit, Records } from '../../../src/platform/records.ts'
import { RESTORED } from '../../../src/platform/restored.ts'
import { initialConfiguration } from '../../../src/raft/configuration.ts'
import { editLedger, type LedgerEdit, NO_LINES } from '../../../src/raft/ledger.ts'
import { asNodeId } from '../../../src/raft/types.ts'
import { RosterDraft } from '../../../src/server/edges/roster/draft.ts'
import { Roster } from '../../../src/server/edges/roster/roster.ts'
import { voterFeedEdit, voterFeedsIn } from '../../../src/server/edges/roster/voter-feeds.ts'
import { SimulatedNode } from '../../server/http/simulated-node.ts'

const TOKEN = { hash: 'a'.repeat(32), role: 'edge', expires: 1 } as const
const GW1 = { id: asNodeId('gw1'), role: 'voter', raftBind: '', identified: true } as const
const HEAD = new Records<object>('edges/head')

class Cluster {
  readonly node = new SimulatedNode()
  readonly roster: Roster
  lines = NO_LINES
  featureLevel = FLOOR_LEVEL
  readonly #ledger = new Ledger({
    status: () => ({ ...this.node.status(), ledger: this.lines }),
    changeMembership: async () => ({ kind: 'unchanged' }),
  })
  readonly #keys: SimulatedNode['machine'] | null

  constructor(kind: 'keys' | 'other', usesLeft: number) {
    const { machine } = this.node
    this.#keys = kind === 'keys' ? machine : null
    const configured = { kind, stateMachine: machine, changes: machine.changes }
    this.roster = new Roster({ engine: configured, ledger: this.#ledger })
    const record = { ...TOKEN, usesLeft, revoked: false, madeBy: GW1.id, joined: [] }
    this.edit([{ name: JOIN_TOKEN_PREFIX + TOKEN.hash, value: JSON.stringify(record) }])
  }

  edit(edits: readonly LedgerEdit[]): void {
    const lines = editLedger(this.lines, edits)
    assert(typeof lines !== 'string', String(lines))
    this.lines = lines
  }

  /** In one log entry. @returns the name of each, or the refusal */
  async admit(...some: readonly Partial<Applicant>[]): Promise<string[]> {
    const { roster, featureLevel } = this
    const isMember = (name: string) => name === GW1.id
    const draft = new RosterDraft({ roster, isMember, edgesMax: 100, takesLabels: true })
    const state = { members: [GW1], ledger: this.#ledger, nowMs: 0, keys: this.#keys, featureLevel }
    const applicants = some.map(({ key = '', ...rest }) => {
      return {
        step: 'join' as const,
        names: [key],
        address: null,
        key,
        level: FLOOR_LEVEL,
        ...rest,
      }
    })
    const verdicts = planEdgeAdmissions(state, draft, { token: TOKEN, applicants })
    if (this.#keys === null) this.edit([...roster.editsFor(draft.edges), ...draft.edits])
    else await commit(this.node, [...roster.operationsFor(draft.edges), ...draft.operations])
    return verdicts.map(each => ('why' in each ? each.why : each.node))
  }
}

const many = (count: number, prefix: string) =>
  Array.from({ length: count }, (_, at) => ({ key: prefix + at }))

for (const kind of ['keys', 'other'] as const) {
  t.test(`${kind}: a use is counted once, and comes back only with its own edge`, async t => {
    const cluster = new Cluster(kind, 2)
    t.strictSame(await cluster.admit({ key: 'x', step: 'check' }, { key: 'a' }), ['x', 'a'])
    t.match(await cluster.admit({ key: 'a' }, { key: 'b' }, { key: 'c' }), [
      /^a$/,
      /^b$/,
      /used up/,
    ])
    await cluster.admit({ key: 'c', names: ['a'], step: 'withdraw' })
    t.match(await cluster.admit({ key: 'c' }, { key: 'b' }), [/used up/, /^b$/])
    t.strictSame(await cluster.admit({ key: 'a', step: 'withdraw' }, { key: 'c' }), ['a', 'c'])
    t.strictSame([cluster.roster.size, [...cluster.roster.all().keys()]], [2, ['b', 'c']])
  })

  t.test(`${kind}: a name never passes to another key`, async t => {
    const cluster = new Cluster(kind, 1_000)
    const names = ['gw1', 'a', 'a-2']
    t.strictSame(await cluster.admit({ key: '1', names }, { key: '2', names }), ['a', 'a-2'])
    t.match(await cluster.admit({ key: '3', names }), [/gw1 is the name of a member/])
    const feeder = { names: ['f', 'f-2'], address: 'f:1' }
    const rebuilt = await cluster.admit({ key: '4', ...feeder }, { key: '5', ...feeder })
    t.match(rebuilt, [/^f$/, /first run on a voter: raft-nginx remove f$/])
    t.match((await cluster.admit(...many(98, 'n'))).slice(-2), ['n96', /has 100 edges/])
  })
}

t.test('an edge that cannot read the feature level is refused, and uses up nothing', async t => {
  const cluster = new Cluster('keys', 2)
  t.strictSame(await cluster.admit({ key: 'early' }), ['early'])
  cluster.featureLevel = FLOOR_LEVEL + 1
  const verdicts = await cluster.admit({ key: 'old' }, { key: 'new', level: FLOOR_LEVEL + 1 })
  t.match(verdicts, [/newer release .* install the same release as on the members/, /^new$/])
  t.strictSame([...cluster.roster.all().keys()], ['early', 'new'])
})

t.test('with hidden keys, joins leave the ledger alone, and readers get the names', async t => {
  const cluster = new Cluster('keys', 1_000)
  const { roster, lines } = cluster
  const heard: unknown[] = []
  t.teardown(roster.onChange(names => heard.push(names)))
  t.equal(roster.all().size, 0)
  await cluster.admit({ key: 'a' }, { key: 'b' })
  await nextTurn()
  t.strictSame([heard, roster.all().size], [[['a', 'b']], 2])
  await cluster.admit({ key: 'a', step: 'withdraw' }, ...many(40, 'c'))
  await cluster.admit(...many(40, 'd'))
  t.strictSame([roster.all().size, roster.all().has('a')], [81, false], 'far behind')
  t.equal(cluster.lines, lines)
})

t.test('a restored cluster has none of the old edges', async t => {
  const cluster = new Cluster('keys', 9)
  await cluster.admit({ key: 'a' }, { key: 'b' })
  cluster.edit([{ name: RESTORED, value: String(cluster.node.applied + 1) }])
  t.strictSame(await cluster.admit({ key: 'new', names: ['a'] }), ['a'])
  const { roster } = cluster
  t.strictSame([roster.size, roster.get('b'), roster.all().size], [1, null, 1])
})

t.test('an edge that joins a restored cluster exactly as it joined the old one counts', async t => {
  const cluster = new Cluster('keys', 9)
  await cluster.admit({ key: 'old', names: ['a'] })
  const firstIndex = cluster.node.applied + 1
  cluster.edit([{ name: RESTORED, value: String(firstIndex) }])
  await cluster.admit({ key: 'new', names: ['a'] })
  const { roster, node } = cluster
  t.strictSame([roster.size, roster.all().get('a')?.key], [1, 'new'])
  t.ok(Number(HEAD.getNow(node.machine)?.index) >= firstIndex, 'also for release 1.2.0')
})

t.test('so does one that release 1.2.0 has admitted without a change of the head', async t => {
  const cluster = new Cluster('keys', 9)
  const { roster, node } = cluster
  const admit = (key: string) =>
    commit(node, [
      HEAD.set('', { version: 1, size: 1, recent: ['a'] }),
      new Records<object>('edges/edge/').set('a', { name: 'a', key }),
    ])
  await admit('old')
  cluster.edit([{ name: RESTORED, value: String(node.applied + 1) }])
  t.equal(roster.size, 0)
  await admit('new')
  t.strictSame([roster.size, roster.all().get('a')?.key], [1, 'new'])
  await cluster.admit({ key: 'b' })
  t.equal(roster.size, 2)
})

t.test('the feed key of a removed voter does not count for a new one with its name', async t => {
  const feed = { name: GW1.id, key: 'k', address: 'gw1:8187' }
  const ledger = editLedger(NO_LINES, [voterFeedEdit(feed, 'first')])
  assert(typeof ledger !== 'string', 'the line fits')
  const start = initialConfiguration([{ ...GW1, address: '', gateway: null }])
  const feedsOf = (role: 'voter' | 'edge', incarnation: string) =>
    voterFeedsIn({
      ...start,
      ledger,
      members: start.members.map(it => ({ ...it, role, incarnation })),
    })
  t.strictSame(
    [feedsOf('voter', 'first'), feedsOf('voter', 'second'), feedsOf('edge', 'first')],
    [[feed], [], []],
  )
})
