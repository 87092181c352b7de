/** Edges that share one core, as those of `scripts/bench edges` do, and get too little of it for a time. */
import { World } from './world.ts'

/** CPU time of a light edge of the benchmark. */
const COST_MS = { batch: 0.45, entry: 0.04, handshake: 5 }
const WRITES_PER_SECOND = 10

class SharedCore {
  /** The part of the core that the edges get. */
  share = 1
  readonly #world: World
  #busyUntil = 0
  #handshakes = 0

  constructor(world: World) {
    this.#world = world
  }

  /** Queues a batch, behind the handshakes since the last one. @returns how long its edge waits */
  msFor(entries: number): number {
    const { time, network } = this.#world
    const handshakes = network.handshakes - this.#handshakes
    this.#handshakes = network.handshakes
    const ms = COST_MS.batch + entries * COST_MS.entry + handshakes * COST_MS.handshake
    this.#busyUntil = Math.max(this.#busyUntil, time.now) + ms / this.share
    return this.#busyUntil - time.now
  }
}

/**
 * A burst of writes, then a time in which the edges get `starved` of the CPU time that steady writes need, then twice of it.
 * The steady writes never stop.
 */
export async function starve(edges: number, starved: number, seconds: number) {
  const world = new World(1)
  const feeders = world.addEdges(Math.ceil(edges / 32), { feeds: true, keptBytes: 2 ** 28 })
  const leaves = world.addEdges(edges - feeders.length)
  await world.run(30_000)
  const core = new SharedCore(world)
  const needed = (leaves.length * WRITES_PER_SECOND * (COST_MS.batch + COST_MS.entry)) / 1000
  const handshakes = world.network.handshakes
  core.msFor(0)
  await world.run(5_000)
  for (const edge of leaves) edge.processor = core
  core.share = needed * starved
  world.write(350)
  await world.run(5_000)
  world.write(WRITES_PER_SECOND)
  await world.run(seconds * 1000)
  const oldest = world.core.log.committed[Math.min(...leaves.map(({ index }) => index))]
  const lagMs = world.time.now - (oldest?.at ?? world.time.now)
  core.share = needed * 2
  const caughtUpMs = await world.settle(300_000)
  return {
    lagMs,
    caughtUpMs,
    handshakes: world.network.handshakes - handshakes,
    snapshots: leaves.reduce((sum, { feed }) => sum + feed.status().counts.snapshots, 0),
  }
}
