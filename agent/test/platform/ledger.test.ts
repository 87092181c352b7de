import t from 'tap'
import { until } from '../../../scripts/lib/until.ts'
import { Ledger } from '../../src/platform/ledger.ts'
import { decodeConfiguration, encodeConfiguration } from '../../src/raft/codec.ts'
import {
  type Configuration,
  initialConfiguration,
  planChange,
} from '../../src/raft/configuration.ts'
import { LEDGER_BYTES_MAX, LEDGER_LEVEL, type LedgerEdit } from '../../src/raft/ledger.ts'
import { asNodeId } from '../../src/raft/types.ts'
import { InProcessCluster } from '../store/node/in-process-cluster.ts'

const { members } = initialConfiguration([
  { id: asNodeId('n1'), address: 'a:1', raftBind: 'a:2', gateway: null },
])
const OLD = { members: members.map(one => ({ ...one, incarnation: 'a' })), outgoing: [] }
const EMPTY = { ...OLD, featureLevel: LEDGER_LEVEL }
const plan = (from: Configuration, ...ledger: LedgerEdit[]) =>
  planChange(from, { kind: 'ledger', ledger })

function edited(from: Configuration, ...ledger: LedgerEdit[]): Configuration {
  const planned = plan(from, ...ledger)
  if (planned.kind !== 'changed') throw new Error(JSON.stringify(planned))
  return planned.configuration
}

t.test('lines are stored in order, and an empty ledger leaves no trace', async t => {
  const two = edited(EMPTY, { name: 'b', value: 'Zoë 张' }, { name: 'a', value: '' })
  const { ledger = [] } = decodeConfiguration(encodeConfiguration(two))
  t.equal(JSON.stringify([...ledger]), '[["a",""],["b","Zoë 张"]]')
  t.strictSame(edited(two, { name: 'a', value: null }, { name: 'b', value: null }), EMPTY)
  t.equal(plan(two, { name: 'a', value: '' }).kind, 'same')
  t.throws(() => decodeConfiguration(encodeConfiguration(two).subarray(0, -1)))
})

t.test('what is refused', async t => {
  t.match(plan({ ...OLD, featureLevel: 3 }, { name: 'a', value: '1' }), {
    why: /upgrade is not finished/,
  })
  t.match(plan(EMPTY, { name: 'a b', value: '1' }), { why: /ASCII/ })
  t.match(plan(EMPTY, { name: 'a', value: 'x'.repeat(LEDGER_BYTES_MAX) }), { why: /full/ })
  const ledger = [{ name: 'a', value: '2', ifValue: '1' }]
  const add = { kind: 'add', id: asNodeId('n2'), raftBind: 'b:2', edge: true, ledger } as const
  t.equal(planChange(EMPTY, add).kind, 'refused', 'a member is not added without its lines')
  t.match(planChange(edited(EMPTY, { name: 'a', value: '1' }), add), {
    configuration: { members: { length: 2 }, ledger: new Map([['a', '2']]) },
  })
})

t.test('of simultaneous changes of one line one is made, and all members see it', async t => {
  const cluster = await InProcessCluster.start(3, {})
  t.teardown(() => cluster.stop())
  const seen = cluster.replicas.map(() => 0)
  for (const [at, { node }] of cluster.replicas.entries()) {
    const ledger = new Ledger(node, listener => node.onConfiguration(listener))
    ledger.onChange(() => seen.splice(at, 1, ledger.list('join/').size))
  }
  const { node } = await cluster.leader()
  const ledger = new Ledger(node)
  await until('the level has a ledger', () => node.status().featureLevel >= LEDGER_LEVEL)
  const claim = (value: string) => ledger.change([{ name: 'join/a', value, ifValue: null }])
  t.strictSame((await Promise.all(['1', '2', '3'].map(claim))).sort(), [false, false, true])
  await until('every member has the line', () => seen.join() === '1,1,1')
})
