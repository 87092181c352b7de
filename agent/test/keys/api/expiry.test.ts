import t, { type Test } from 'tap'
import { Expirer } from '../../../src/keys/api/expiry.ts'
import type { Cancel, Clock } from '../../../src/lib/os/clock.ts'
import { asTerm } from '../../../src/raft/types.ts'
import {
  encodeCommand,
  type KvCommand,
  type NewSession,
} from '../../../src/store/api/kv/command.ts'
import { operation } from '../../../src/store/api/kv/transaction.ts'
import { SimulatedNode } from '../../server/http/simulated-node.ts'

const SILENT = { info() {}, warn() {}, error() {} }
const KEY = Buffer.from('k')
const SESSION: NewSession = {
  id: 's',
  name: '',
  node: 'node0',
  behavior: 'release',
  // It lives for twice this time.
  ttlMs: 5_000,
  lockDelayMs: 0,
}

/** A clock that the test moves. It fails when asked for the wall clock, which must not matter. */
class HandClock implements Clock {
  #now = 0
  #ticks: (() => void)[] = []

  now(): number {
    return this.#now
  }

  clusterMs(): number {
    return this.wallMs()
  }

  wallMs(): number {
    throw new Error('a wall clock decides nothing here')
  }

  every(_ms: number, callback: () => void): Cancel {
    this.#ticks.push(callback)
    return () => {
      this.#ticks = []
    }
  }

  after(): Cancel {
    return () => {}
  }

  immediate(): void {}

  /** Moves the clock by `ms`, and runs the timers once. */
  async tick(ms: number): Promise<void> {
    this.#now += ms
    for (const tick of this.#ticks) tick()
    await new Promise(setImmediate)
  }

  async pass(ms: number): Promise<void> {
    for (let passed = 0; passed < ms; passed += 250) await this.tick(250)
  }
}

/** A node that can lose the leadership and lead again in a later term. */
class Node extends SimulatedNode {
  term = 3

  override status() {
    return { ...super.status(), term: asTerm(this.term) }
  }

  async do(command: KvCommand): Promise<void> {
    const outcome = await this.propose(encodeCommand(command))
    if (outcome.kind !== 'applied') throw new Error(outcome.kind)
  }

  get sessions(): number {
    return this.machine.query({ kind: 'sessions', id: null }).sessions.length
  }

  get holder(): string | null {
    return this.machine.query({ kind: 'get', key: KEY }).row?.session ?? null
  }
}

const lock = (session: string): KvCommand => ({
  kind: 'transaction',
  operations: [operation('lock', KEY, { session })],
})

async function leading(t: Test): Promise<{ node: Node; clock: HandClock; expirer: Expirer }> {
  const node = new Node()
  const clock = new HandClock()
  const expirer = new Expirer({ node, feed: node.machine.changes, clock, logger: SILENT })
  t.teardown(async () => {
    expirer.stop()
    await node.machine.close()
  })
  expirer.start()
  await clock.tick(250)
  return { node, clock, expirer }
}

t.test('a session expires with its locks twice its TTL after its last renewal', async t => {
  const { node, clock } = await leading(t)
  await node.do({ kind: 'create-session', session: SESSION })
  await node.do(lock('s'))
  await clock.pass(9_750)
  t.equal(node.sessions, 1)
  await node.do({ kind: 'renew-session', id: 's' })
  await clock.pass(9_750)
  t.strictSame([node.sessions, node.holder], [1, 's'])
  await clock.pass(500)
  t.strictSame([node.sessions, node.holder], [0, ''])
})

t.test('a renewal that reaches the log before the expiry wins', async t => {
  const { node, clock } = await leading(t)
  await node.do({ kind: 'create-session', session: SESSION })
  await clock.pass(9_750)
  // The leader has read the old lifetime, and the renewal comes before its decision.
  const { propose } = node
  node.propose = async (command, idempotency) => {
    node.propose = propose
    await node.do({ kind: 'renew-session', id: 's' })
    return node.propose(command, idempotency)
  }
  await clock.pass(1_000)
  t.equal(node.sessions, 1)
  await clock.pass(10_000)
  t.equal(node.sessions, 0, 'the renewed session expires in time')
})

t.test('a new leader waits a whole lifetime, however long the old one had counted', async t => {
  const { node, clock } = await leading(t)
  await node.do({ kind: 'create-session', session: SESSION })
  await clock.pass(9_500)
  node.leader = 'node1'
  await clock.pass(60_000)
  t.equal(node.sessions, 1, 'a follower lets nothing expire')
  node.leader = 'node0'
  node.term = 5
  await clock.pass(9_750)
  t.equal(node.sessions, 1)
  await clock.pass(750)
  t.equal(node.sessions, 0)
})

t.test('so does a leader that was deposed and elected again between two checks', async t => {
  const { node, clock } = await leading(t)
  await node.do({ kind: 'create-session', session: SESSION })
  await clock.pass(9_750)
  node.term = 5
  await clock.pass(9_750)
  t.equal(node.sessions, 1)
})

t.test('time in which the process was blocked does not count', async t => {
  const { node, clock } = await leading(t)
  await node.do({ kind: 'create-session', session: SESSION })
  await clock.pass(5_000)
  await clock.tick(3_600_000)
  t.equal(node.sessions, 1)
  await clock.pass(4_250)
  t.equal(node.sessions, 1)
  await clock.pass(1_000)
  t.equal(node.sessions, 0)
})

t.test('a lock can be taken only after its delay', async t => {
  const { node, clock } = await leading(t)
  const other = { ...SESSION, id: 'other', ttlMs: 0 }
  await node.do({ kind: 'create-session', session: { ...SESSION, lockDelayMs: 15_000 } })
  await node.do({ kind: 'create-session', session: other })
  await node.do(lock('s'))
  await node.do({ kind: 'destroy-session', id: 's' })
  await node.do(lock('other'))
  t.equal(node.holder, '')
  await clock.pass(14_750)
  await node.do(lock('other'))
  t.equal(node.holder, '')
  await clock.pass(750)
  await node.do(lock('other'))
  t.equal(node.holder, 'other')
})

t.test('a key with a time to live expires, and each write renews it', async t => {
  const { node, clock } = await leading(t)
  const set = (ttlMs: number): KvCommand => ({
    kind: 'transaction',
    operations: [operation('set', KEY, { value: Buffer.from('v'), ttlMs })],
  })
  await node.do(set(2_000))
  await clock.pass(1_750)
  await node.do(set(2_000))
  await clock.pass(1_750)
  t.equal(node.holder, '', 'writing the same value again renews the key')
  await clock.pass(750)
  t.equal(node.holder, null)
  await node.do(set(2_000))
  await node.do({ kind: 'set', pairs: [{ key: KEY, value: KEY }] })
  await clock.pass(10_000)
  t.equal(node.holder, '', 'a write without a lifetime removes the old one')
})

t.test('an expiry whose outcome is unknown is repeated', async t => {
  const { node, clock } = await leading(t)
  await node.do({ kind: 'create-session', session: SESSION })
  node.cutOff = true
  await clock.pass(11_000)
  t.equal(node.sessions, 1)
  node.cutOff = false
  await clock.pass(500)
  t.equal(node.sessions, 0)
})

t.test(
  'lifetimes that are no longer in the change feed are read from the state machine',
  async t => {
    const { node, clock } = await leading(t)
    await node.do({ kind: 'create-session', session: SESSION })
    await clock.pass(5_000)
    const late = { ...SESSION, id: 'late' }
    await node.do({ kind: 'create-session', session: late })
    node.machine.changes.reset(node.applied + 1)
    await node.do({ kind: 'renew-session', id: 'nobody' })
    await clock.pass(5_500)
    t.equal(
      node.sessions,
      1,
      'the known session keeps its time, the new one has its whole lifetime',
    )
    await clock.pass(5_000)
    t.equal(node.sessions, 0)
  },
)

t.test('many expiries at once need several log entries', async t => {
  const { node, clock } = await leading(t)
  for (let n = 0; n < 1_100; n++) {
    await node.do({ kind: 'create-session', session: { ...SESSION, id: `s${n}` } })
  }
  const before = node.proposals
  await clock.pass(11_000)
  t.equal(node.sessions, 0)
  t.equal(node.proposals - before, 3)
})
