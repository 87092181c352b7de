/** Edges hold the feature level back: the real roster, registry and `FeatureLevels`, with a tree that the test controls. */

import { setImmediate as nextTurn } from 'node:timers/promises'
import t from 'tap'
import { type EdgeLevelOptions, EdgeLevels } from '../../../src/cluster/edges/levels.ts'
import { FLOOR_LEVEL } from '../../../src/lib/pure/releases.ts'
import { withOlderEdges } from '../../../src/platform/feature-level.ts'
import { silent } from '../../../src/platform/gather/topic.ts'
import { Ledger } from '../../../src/platform/ledger.ts'
import { commit } from '../../../src/platform/records.ts'
import { FEATURE_LEVEL } from '../../../src/raft/configuration.ts'
import { EdgeRegistry } from '../../../src/server/edges/roster/registry.ts'
import { Roster } from '../../../src/server/edges/roster/roster.ts'
import { FeatureLevels } from '../../../src/store/node/feature-levels.ts'
import type { CoreHandle, EdgeLevel, NodeOptions } from '../../../src/store/node/node-options.ts'
import { ABSENT_SITE_MANAGER } from '../../main/channel/absent-site-manager.ts'
import { SimulatedNode } from '../../server/http/simulated-node.ts'

type State = 'new' | 'old' | 'off'

class Fleet {
  readonly states = new Map<string, State>()
  readonly #node = new SimulatedNode()
  readonly #ledger = new Ledger(this.#node)
  readonly roster = new Roster({
    engine: { kind: 'keys', stateMachine: this.#node.machine, changes: this.#node.machine.changes },
    ledger: this.#ledger,
  })

  constructor() {
    const status = this.#node.status()
    this.#node.status = () => ({ ...status, featureLevel: FLOOR_LEVEL })
  }

  async set(name: string, state: State | null): Promise<void> {
    if (state === null || !this.states.has(name)) {
      const edge = state && { name, key: name, address: null, token: '', joinedAt: 0 }
      await commit(this.#node, this.roster.operationsFor(new Map([[name, edge]])))
    }
    if (state === null) this.states.delete(name)
    else this.states.set(name, state)
  }

  /** It knows only what is stored. */
  newLeader(): EdgeLevels {
    const { states, roster } = this
    const node = this.#node
    const parts = { engine: { kind: 'keys' }, siteManager: ABSENT_SITE_MANAGER } as const
    const clock = { now: () => 0 }
    const registry = new EdgeRegistry({ node, ledger: this.#ledger, roster, clock, ...parts })
    const offline = silent('edge-offline', 'off')
    const responses = () =>
      [...states].map(([name, state]) => ({
        role: 'edge',
        nodes: [name],
        ...(state === 'off'
          ? offline
          : { value: state === 'new' ? FEATURE_LEVEL : FLOOR_LEVEL, silence: null }),
      }))
    const gather = { topic: () => async () => ({ responses: responses() }) }
    return new EdgeLevels({
      node,
      registry,
      gather,
      logger: { info() {} },
    } as unknown as EdgeLevelOptions)
  }
}

t.test('old and unseen edges hold the level back until they are upgraded or removed', async t => {
  const fleet = new Fleet()
  const levels = fleet.newLeader()
  t.equal(await levels.highestReadableLevel(), FEATURE_LEVEL, 'without edges')
  await fleet.set('a', 'new')
  await fleet.set('b', 'old')
  await fleet.set('c', 'off')
  await levels.survey()
  t.ok((await levels.highestReadableLevel()) <= FLOOR_LEVEL)
  t.match(
    withOlderEdges('refused', fleet.roster.namesBelow(FEATURE_LEVEL)),
    /^refused\. .*older or unreachable: b, c\. Upgrade .* raft-nginx remove NAME$/,
  )
  await fleet.set('b', 'new')
  await levels.survey()
  t.ok((await levels.highestReadableLevel()) <= FLOOR_LEVEL)
  await fleet.set('c', null)
  t.equal(await levels.highestReadableLevel(), FEATURE_LEVEL)
})

for (const [state, level] of [
  ['off', FEATURE_LEVEL],
  ['old', FLOOR_LEVEL],
] as const) {
  t.test(`an edge has reported, and is then "${state}": a new leader gets ${level}`, async t => {
    const fleet = new Fleet()
    await fleet.set('a', 'new')
    await fleet.newLeader().survey()
    await fleet.set('a', state)
    t.equal(await fleet.newLeader().highestReadableLevel(), level)
    await fleet.set('a', 'off')
    t.equal(await fleet.newLeader().highestReadableLevel(), level, 'and stays so when it is off')
  })
}

/** The levels that the only member of a cluster proposes in two rounds. */
async function proposed(featureLevel: number, read: EdgeLevel['read']): Promise<number[]> {
  let now = 0
  const clock = { now: () => now }
  const options = {
    identity: { nodeId: 'a' },
    clock,
    logger: { info() {}, warn() {} },
    edgeLevel: { read },
  }
  const configuration = { members: [{ id: 'a' }], featureLevel }
  const features = new FeatureLevels(
    options as unknown as NodeOptions<never, unknown>,
    {
      state: () => ({ role: { kind: 'leader' }, leader: 'a', configuration }),
    } as unknown as CoreHandle,
  )
  const levels: number[] = []
  for (; now < 2_000; now += 1_000) {
    features.tick(async change => change.kind === 'raise-features' && levels.push(change.level))
    await nextTurn()
  }
  return levels
}

t.test('the leader raises the level no further than the edges can read', async t => {
  const twice = [FEATURE_LEVEL, FEATURE_LEVEL]
  t.strictSame(await proposed(FLOOR_LEVEL, async () => FLOOR_LEVEL), [])
  t.strictSame(await proposed(FLOOR_LEVEL, async () => FEATURE_LEVEL), twice)
  t.strictSame(await proposed(FLOOR_LEVEL, null), [], 'while the agent starts')
  t.strictSame(await proposed(FLOOR_LEVEL, () => Promise.reject(new Error('no quorum'))), [])
  const toFloor = await proposed(4, async () => 4)
  t.strictSame(toFloor, [FLOOR_LEVEL, FLOOR_LEVEL], 'edges do not hold back the step to the floor')
})
