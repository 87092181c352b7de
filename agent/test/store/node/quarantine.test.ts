// tier: rest

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import t, { type Test } from 'tap'
import { until } from '../../../../scripts/lib/until.ts'
import { FEATURE_LEVEL } from '../../../src/raft/configuration.ts'
import { asLogIndex, asNodeId, asTerm, type NodeId } from '../../../src/raft/types.ts'
import type { CommittedEntry, Result } from '../../../src/sdk/engine/state-machine.ts'
import type { Quarantine, QuarantineStore } from '../../../src/store/node/divergence.ts'
import { InProcessCluster, ListMachine, type Replica } from './in-process-cluster.ts'

const id = asNodeId

/** From `isDivergent` on it gives other results than the others, like a state machine that uses random(). */
class DivergentStateMachine extends ListMachine {
  isDivergent = false

  override apply(entries: readonly CommittedEntry[], configuration: Uint8Array) {
    const changed = entries.map(entry => {
      const { command } = entry
      return this.isDivergent && command !== null
        ? { ...entry, command: Buffer.concat([command, Buffer.from('?')]) }
        : entry
    })
    return super.apply(changed, configuration) as readonly (Result | null)[]
  }
}

class MemoryQuarantineStore implements QuarantineStore {
  written: Quarantine | null = null
  read = () => Promise.resolve(this.written)
  write = (quarantined: Quarantine) => {
    this.written = quarantined
    return Promise.resolve()
  }
}

async function compared(t: Test, size = 3) {
  const stores = new Map<NodeId, MemoryQuarantineStore>()
  const quarantineStoreOf = (of: NodeId) => {
    const store = new MemoryQuarantineStore()
    stores.set(of, store)
    return store
  }
  const cluster = await InProcessCluster.start(size, {
    machineOf: () => new DivergentStateMachine(),
    checkIntervalMs: 50,
    quarantineStoreOf,
  })
  t.teardown(() => cluster.stop())
  const checked = (replicas: readonly Replica[]) => {
    const floor = Math.max(...replicas.map(({ node }) => node.status().appliedIndex))
    return until('a later check that all of them agree upon', () => {
      const checks = replicas.map(({ node }) => node.status().check)
      return checks.every(each => each?.verdict === 'agreed' && each.index > floor) || undefined
    })
  }
  return { cluster, stores, checked }
}

function makeDivergent({ machine }: Replica): void {
  if (machine instanceof DivergentStateMachine) machine.isDivergent = true
}

const quarantinedOf = (cluster: InProcessCluster) =>
  cluster.replicas.filter(({ node }) => node.status().quarantine !== null)

for (const who of ['a follower', 'the leader'] as const) {
  t.test(`${who} with a wrong state machine quarantines itself, and the others go on`, async t => {
    const { cluster, stores, checked } = await compared(t)
    await cluster.write('a')
    const writing = cluster.write('b')
    await checked(cluster.replicas)
    await writing
    const leader = await cluster.leader()
    const divergent = who === 'the leader' ? leader : cluster.replicas.find(each => each !== leader)
    if (divergent === undefined) throw new Error('three nodes')
    makeDivergent(divergent)
    await cluster.write('c')
    await until('the difference is found', () => divergent.node.status().quarantine ?? undefined)
    const rest = cluster.replicas.filter(each => each !== divergent)
    const next = await until('another node leads', () =>
      rest.find(({ node }) => node.status().role === 'leader'),
    )
    t.not(next.id, divergent.id)
    const status = divergent.node.status()
    t.match(
      status.quarantine,
      /^in quarantine: at entry \d+ this node has the state hash [0-9a-f]{16}…/,
    )
    t.equal(status.notReady, status.quarantine)
    t.notOk(status.ready)
    t.match(status.check, { verdict: 'differs' })
    await t.rejects(divergent.node.query(null), {
      name: 'NotServing',
      message: /this node is in quar/,
    })
    t.strictSame(await divergent.node.readBarrier(5_000), { kind: 'no-leader' })
    t.match(stores.get(divergent.id)?.written, { index: Number, own: /^[0-9a-f]{64}$/ })
    t.strictSame(divergent.fatal, [], 'it still votes')

    const more = checked(rest)
    await cluster.write('d')
    await more
    await until('the others serve', () => {
      return rest.every(({ machine }) => machine.commands.join() === 'a,b,c,d') || undefined
    })
    t.strictSame(quarantinedOf(cluster), [divergent], 'no other node is quarantined')
    t.notOk(divergent.node.status().role === 'leader')
    const { index } = rest[0]?.node.status().check ?? {}
    await until('it passes that check too', () => {
      return (divergent.node.status().check?.index ?? 0) >= (index ?? 0) || undefined
    })
    t.match(divergent.node.status().check, { verdict: 'differs' }, 'the verdict stays')
  })
}

t.test('if one of three is down and the others differ, both log it and go on', async t => {
  const { cluster, checked } = await compared(t)
  const first = checked(cluster.replicas)
  await cluster.write('a')
  await first
  const leader = await cluster.leader()
  const [divergent, away] = cluster.replicas.filter(each => each !== leader)
  if (divergent === undefined || away === undefined) throw new Error('three nodes')
  cluster.network.isolate(away.id)
  makeDivergent(divergent)
  await cluster.write('b')
  await until('the verdict is undecided', () => {
    const verdicts = [leader, divergent].map(({ node }) => node.status().check?.verdict)
    return verdicts.every(each => each === 'undecided') || undefined
  })
  t.strictSame(quarantinedOf(cluster), [])
  t.strictSame(await leader.node.query(null), ['a', 'b'])
  cluster.network.heal()
  await until('the third one decides', async () => {
    await cluster.write('c')
    return divergent.node.status().quarantine ?? undefined
  })
  t.strictSame(quarantinedOf(cluster), [divergent])
})

t.test('if two of three are down, no node is quarantined', async t => {
  const { cluster, checked } = await compared(t)
  const first = checked(cluster.replicas)
  await cluster.write('a')
  await first
  const leader = await cluster.leader()
  for (const { id: other } of cluster.replicas) {
    if (other !== leader.id) cluster.network.isolate(other)
  }
  const lost = leader.node.propose(Buffer.from('b'))
  t.not((await lost).kind, 'applied')
  t.strictSame(quarantinedOf(cluster), [])
  t.not(leader.node.status().check?.verdict, 'undecided')
  cluster.network.heal()
  await cluster.leader()
  const again = checked(cluster.replicas)
  await cluster.write('c')
  await again
})

t.test('a stored quarantine holds from the start, and the node never leads', async t => {
  const written = {
    index: asLogIndex(9),
    own: 'ab'.repeat(32),
    majority: 'cd'.repeat(32),
    since: '2026-01-01T00:00:00.000Z',
  }
  const marked = id('n1')
  const cluster = await InProcessCluster.start(3, {
    quarantineStoreOf: of => {
      const store = new MemoryQuarantineStore()
      if (of === marked) store.written = written
      return store
    },
  })
  t.teardown(() => cluster.stop())
  const [divergent] = cluster.replicas
  if (divergent === undefined) throw new Error('three nodes')
  t.match(divergent.node.status().quarantine, /at entry 9 /)
  for (const to of [marked, id('n2'), id('n3'), marked]) {
    const leader = await cluster.leader()
    t.not(leader.id, marked)
    await cluster.write(`before ${to}`)
    const outcome = await leader.node.transferLeadership(to)
    t.equal(outcome.kind, to === marked ? 'failed' : 'done', `to ${to}`)
  }
  await t.rejects(divergent.node.query(null), { name: 'NotServing' })
})

/** Returns a follower that has diverged and will store its quarantine with `write`. */
async function divergentFollower(t: Test, write: QuarantineStore['write']): Promise<Replica> {
  const cluster = await InProcessCluster.start(3, {
    machineOf: () => new DivergentStateMachine(),
    checkIntervalMs: 50,
    quarantineStoreOf: () => ({ read: () => Promise.resolve(null), write }),
  })
  t.teardown(() => cluster.stop())
  const leader = await cluster.leader()
  const divergent = cluster.replicas.find(each => each !== leader)
  if (divergent === undefined) throw new Error('three nodes')
  makeDivergent(divergent)
  await cluster.write('a')
  return divergent
}

t.test(
  'a node that cannot store its quarantine stops: after a restart it would answer reads',
  async t => {
    const divergent = await divergentFollower(t, () => Promise.reject(new Error('EIO')))
    await until('the node has stopped', () => divergent.fatal[0])
    t.match(divergent.fatal, [{ message: 'EIO' }])
  },
)

t.test('a node that is stopped at once stores its quarantine first', async t => {
  const events: string[] = []
  const divergent = await divergentFollower(t, async () => {
    await sleep(500)
    events.push('stored')
  })
  await until('the node is quarantined', () => divergent.node.status().quarantine ?? undefined)
  await divergent.node.stop()
  events.push('stopped')
  t.strictSame(events, ['stored', 'stopped'])
})

t.test('a snapshot contains the state hash: a node that continues from it agrees', async t => {
  const directory = mkdtempSync(join(tmpdir(), 'chain-'))
  t.teardown(() => rmSync(directory, { recursive: true }))
  const identity = { clusterId: 'c', nodeId: id('a'), incarnation: 'a-1' }
  const entry = (index: number): CommittedEntry => ({
    position: { index: asLogIndex(index), term: asTerm(1) },
    command: Buffer.from(`c${index}`),
    timeMs: 0,
    idempotency: null,
  })
  const from = new ListMachine()
  const to = new ListMachine()
  for (const machine of [from, to]) machine.open(identity)
  from.apply([1, 2, 3].map(entry), new Uint8Array(0))
  const file = join(directory, 'snapshot')
  await from.snapshot().writeTo(file)
  await to.restore(file)
  for (const machine of [from, to]) machine.apply([4, 5].map(entry), new Uint8Array(0))
  t.strictSame(to.applied().chainHash, from.applied().chainHash)
})

/** Gives the same results as the others, but one of them has other data. */
class SilentlyDivergentStateMachine extends ListMachine {
  isDivergent = false

  hashContent(): Uint8Array {
    return Buffer.from(this.isDivergent ? 'other data' : 'data')
  }
}

t.test('a node with other data quarantines itself, although all results are equal', async t => {
  const cluster = await InProcessCluster.start(3, {
    machineOf: () => new SilentlyDivergentStateMachine(),
    checkIntervalMs: 100,
    featureLevelOf: () => FEATURE_LEVEL,
  })
  t.teardown(() => cluster.stop())
  const [wrong] = cluster.replicas.filter(({ node }) => node.status().role !== 'leader')
  if (wrong?.machine instanceof SilentlyDivergentStateMachine) wrong.machine.isDivergent = true
  await until('the wrong node is quarantined', async () => {
    await cluster.write('a')
    return quarantinedOf(cluster).length > 0 || undefined
  })
  t.strictSame(quarantinedOf(cluster), [wrong])
})
