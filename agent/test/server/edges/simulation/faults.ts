/** A run with random faults, after which all edges must catch up although the lying feeders go on. */
import { Chance } from '../../../raft/simulation/chance.ts'
import type { Voter } from './core.ts'
import type { Edge } from './edge.ts'
import { LIES } from './lies.ts'
import { World } from './world.ts'

const FAULTS_MS = 60_000
/** Edges must also get what is written so long after the faults. */
const WRITES_MS = 10_000
const HEAL_MS = 600_000
const REGIONS = ['eu', 'us', 'asia']

/** @returns ends the fault */
type Fault = (world: World) => (() => void) | null

const ofEdge =
  (fault: (edge: Edge, world: World) => (() => void) | null): Fault =>
  world => {
    const running = world.running()
    const feeders = running.filter(({ spec }) => spec.feeds)
    const some = feeders.length > 0 && world.chance.happens(0.6) ? feeders : running
    return some.length === 0 ? null : fault(world.chance.oneOf(some), world)
  }

const ofVoter =
  (fault: (voter: Voter, world: World) => (() => void) | null): Fault =>
  world => {
    const voter = world.chance.oneOf(world.core.voters)
    return voter.clock === null ? null : fault(voter, world)
  }

function killAll(edges: readonly Edge[], world: World): () => void {
  for (const edge of edges) world.kill(edge)
  return () => {
    for (const edge of edges) world.start(edge)
  }
}

function darken(name: string, { network }: World): () => void {
  network.darken(name)
  return () => void network.dark.delete(name)
}

function setting<Target>(target: Target, during: Partial<Target>, after: Partial<Target>) {
  Object.assign(target as object, during)
  return () => void Object.assign(target as object, after)
}

const FAULTS: readonly Fault[] = [
  ofEdge((edge, world) => killAll([edge], world)),
  ofEdge((edge, world) => darken(edge.host.name, world)),
  ofEdge(edge => setting(edge, { applyMs: 700 }, { applyMs: 0 })),
  ofEdge(edge => setting(edge, { isDiskFull: true }, { isDiskFull: false })),
  ofEdge((edge, { core }) => setting(edge, { failsAt: core.log.last + 2 }, {})),
  ofEdge(edge => setting(edge, { isDiverged: true }, {})),
  ofEdge(({ process }, { time }) =>
    setting(process?.port.clock, { pausedUntil: time.now + 5_000 }, {}),
  ),
  ofEdge((edge, world) => {
    if (edge.spec.feeds) world.makeLiar(edge, world.chance.oneOf(Object.values(LIES)))
    return null
  }),
  world =>
    killAll(
      world.running().filter(({ spec }) => spec.feeds),
      world,
    ),
  world => {
    if (world.core.canCommit) world.addEdges(1, { feeds: world.chance.happens(0.3) })
    return null
  },
  ofVoter((voter, world) => {
    world.killVoter(voter)
    return () => void (world.core.voters.includes(voter) && world.startVoter(voter))
  }),
  ofVoter((voter, world) => darken(voter.host.name, world)),
  ofVoter(voter => setting(voter, { isCutOff: true }, { isCutOff: false })),
  ofVoter(({ clock }, { time }) => setting(clock, { pausedUntil: time.now + 3_000 }, {})),
  ofVoter(voter => setting(voter, { compacted: Math.max(voter.compacted, voter.applied - 5) }, {})),
  ofVoter((voter, { core }) => {
    if (!voter.isCutOff) core.elect(voter)
    return null
  }),
  ofVoter((voter, world) => {
    const { core } = world
    // An edge needs one host that it knows.
    if (!core.canCommit || voter === core.leader || voter.host.name === 'voter0') return null
    core.setVoters([...core.voters.filter(other => other !== voter), world.newVoter()])
    world.killVoter(voter)
    return null
  }),
]

/** @returns the time from the end of the faults until all edges have caught up @throws the first violation */
export async function simulate(seed: number, edges?: number): Promise<number> {
  const childrenMax = edges === undefined ? 2 ** (seed % 4) : 32
  const world = new World(seed, { voters: seed % 5 === 4 ? 1 : 3, childrenMax })
  const { chance, core, network } = world
  const size = edges ?? chance.within(3, 30)
  network.roundTripMs = (child, parent) => new Chance(seed, `${child} ${parent}`).within(2, 300)
  core.snapshotBytes = size > 100 ? 20_000 : 600_000
  const feeding = chance.oneOf([0, 0.04, 0.3, 1])
  for (let added = 0; added < size; added++) {
    const spec = { region: chance.oneOf(REGIONS), keptBytes: chance.oneOf([1_000, 200_000]) }
    world.addEdges(1, { ...spec, feeds: chance.happens(feeding) })
  }
  world.write(chance.oneOf([0.2, 3, 10]), chance.oneOf([100, 100, Math.ceil(50_000 / size)]))
  const ends = new Set<() => void>()
  while (world.time.now < FAULTS_MS) {
    await world.run(chance.within(100, 4_000))
    const end = chance.oneOf(FAULTS)(world)
    if (end === null) continue
    ends.add(end)
    world.time.after(chance.within(100, 25_000), () => ends.delete(end) && end())
  }
  for (const end of ends) if (ends.delete(end)) end()
  core.elect(core.leader ?? chance.oneOf(core.voters))
  world.write(2)
  await world.run(WRITES_MS)
  return WRITES_MS + (await world.settle(HEAL_MS))
}
