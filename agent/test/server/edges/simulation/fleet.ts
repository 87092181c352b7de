/** A large fleet with one feeder for 32 edges, and round trips of 100 ms on every link. Computing takes no time here. */
import type { Voter } from './core.ts'
import { World } from './world.ts'

/** So long after an event, an edge that has got nothing since is no longer fresh. */
const NOTICE_MS = 3_000

async function measureWrites(world: World, perSecond: number, ms: number) {
  const leader = world.core.leader as Voter
  const bytesBefore = world.bytesOf(leader)
  const delays: number[] = []
  world.delays = delays
  world.write(perSecond)
  await world.run(ms)
  world.write(0)
  await world.settle(10_000)
  world.delays = null
  const p99Ms = Float64Array.from(delays).sort()[Math.floor(delays.length * 0.99)] ?? Number.NaN
  return { perSecond, p99Ms, leaderBytes: world.bytesOf(leader) - bytesBefore }
}

async function measureEvent(world: World, event: string, happen: () => void) {
  const { network, core } = world
  const handshakes = network.handshakes
  const last = core.log.last
  happen()
  await world.run(NOTICE_MS)
  const freshMs = NOTICE_MS + (await world.settle(60_000))
  const counts = { handshakes: network.handshakes - handshakes, written: core.log.last - last }
  return { event, freshMs, ...counts }
}

export async function measureFleet({ edges, outageMs }: { edges: number; outageMs: number }) {
  const world = new World(1)
  const { voters } = world.core
  const feeders = world.addEdges(Math.ceil(edges / 32), { feeds: true })
  world.addEdges(edges - feeders.length)
  await world.run(30_000)
  const writes = [await measureWrites(world, 10, 10_000), await measureWrites(world, 350, 2_000)]
  const killed = await measureEvent(world, 'all feeders are killed', () => {
    for (const edge of feeders) world.kill(edge)
  })
  const restarted = await measureEvent(world, 'all edges start at once', () => {
    for (const edge of world.edges) world.kill(edge)
    for (const edge of world.edges) world.start(edge)
  })
  for (const voter of voters) world.killVoter(voter)
  await world.run(outageMs)
  const back = await measureEvent(world, `the voters are back after ${outageMs / 1000} s`, () => {
    for (const voter of voters) world.startVoter(voter)
  })
  return { writes, events: [killed, restarted, back] }
}
