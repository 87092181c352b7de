/** Who hangs below whom. Nobody keeps that up to date: whoever needs it asks the voters, and they ask the feeders. */

import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { TreePosition } from '../../../platform/gather/tree.ts'
import type { Context } from './admissions.ts'
import { DEPTH_MAX } from './limits.ts'
import { askVoters } from './members.ts'
import type { Ways } from './questions.ts'

/** Kinds of request. On the wire. */
export const ASK_BRANCH_SHAPE = 'branch-shape'
export const ASK_FLEET_SHAPE = 'fleet-shape'

/** A host, its round trip to its parent in ms, and its children. On the wire. */
type Branch = readonly [name: string, roundTripMs: number, below: readonly Branch[]]

/** The names from a voter down to an edge. */
export type Path = readonly string[]

interface Found {
  readonly path: Path
  readonly roundTripMs: number
}

const SEARCH_MS = 3_000
/** A stolen feeder can claim any edge. Its claim fails in the tunnel's handshake, and the next one is tried. */
const PATHS_MAX = 3

export class Shape {
  readonly #context: Context
  readonly #ways: Ways
  #running: Promise<readonly Branch[]> | null = null
  #known: ReadonlyMap<string, readonly Found[]> = new Map()

  constructor(context: Context, ways: Ways) {
    this.#context = context
    this.#ways = ways
  }

  /** Never rejects. Null: this host is an edge that does not find itself in the tree. */
  async positions(withinMs: number): Promise<ReadonlyMap<string, TreePosition> | null> {
    const positions = new Map<string, TreePosition>()
    for (const [name, [found]] of await this.#search(withinMs)) {
      if (found === undefined) continue
      const { path, roundTripMs } = found
      const root = path[0] ?? ''
      const parent = path.at(-2) ?? ''
      positions.set(name, { parent, root, depth: path.length - 1, roundTripMs })
    }
    return this.#context.isEdge && !positions.has(this.#context.name) ? null : positions
  }

  /** The ways to an edge that are worth a try: those of the last search, then those of a new one. */
  async *pathsTo(name: string): AsyncGenerator<Path> {
    const child = [...this.#ways.children()].find(each => each.name === name)
    if (child !== undefined) yield [this.#context.name, name]
    const last = (child ? [] : (this.#known.get(name) ?? [])).map(({ path }) => path)
    yield* last
    const now = ((await this.#search(SEARCH_MS)).get(name) ?? []).map(({ path }) => path)
    yield* now.filter(path => last.every(tried => tried.join() !== path.join()))
  }

  /** The children of this host, with theirs. */
  ofBranch(withinMs: number): Promise<Branch[]> {
    const request = { kind: ASK_BRANCH_SHAPE, body: null, withinMs }
    return Promise.all(
      [...this.#ways.children()].map(async ({ name, feeds, connection }): Promise<Branch> => {
        const below = feeds ? branchesIn(await connection.request(request), 1) : []
        return [name, Math.round(connection.roundTripMs), below]
      }),
    )
  }

  /** For a member: the voters with their branches. Callers at the same time share one response. */
  ofFleet(withinMs: number): Promise<readonly Branch[]> {
    const request = { kind: ASK_BRANCH_SHAPE, body: null, withinMs }
    const ask = async (): Promise<Branch[]> => {
      const [own, replies] = await Promise.all([
        this.ofBranch(withinMs),
        askVoters(this.#context, this.#ways.members, request),
      ])
      const others = replies.map(({ name, reply }): Branch => [name, 0, branchesIn(reply, 1)])
      return [[this.#context.name, 0, own], ...others]
    }
    this.#running ??= ask().finally(() => {
      this.#running = null
    })
    return this.#running
  }

  async #search(withinMs: number): Promise<ReadonlyMap<string, readonly Found[]>> {
    const { isEdge, directory } = this.#context
    const roster = new Set(parsedOrNull(() => directory.edgeNames()))
    if (roster.size === 0) return new Map()
    const voters = isEdge
      ? branchesIn(await this.#ways.askVoter({ kind: ASK_FLEET_SHAPE, body: null, withinMs }), 0)
      : await this.ofFleet(withinMs).catch(() => [])
    const known = new Map<string, Found[]>()
    // Tier by tier, so that the shortest path comes first.
    const queue = voters.map(([name, , below]) => ({ path: [name], below }))
    for (const { path: above, below: branches } of queue) {
      for (const [name, roundTripMs, below] of branches) {
        const found = known.get(name) ?? []
        if (!roster.has(name) || found.length >= PATHS_MAX) continue
        const path = [...above, name]
        known.set(name, [...found, { path, roundTripMs }])
        queue.push({ path, below })
      }
    }
    this.#known = known
    return known
  }
}

/** Leaves out what is malformed or too deep. */
function branchesIn(json: unknown, depth: number): Branch[] {
  if (!Array.isArray(json) || depth > DEPTH_MAX) return []
  return json.flatMap((item: unknown): Branch[] => {
    const [name, roundTripMs, below]: unknown[] = Array.isArray(item) ? item : []
    const isValid = typeof name === 'string' && typeof roundTripMs === 'number'
    return isValid ? [[name, roundTripMs, branchesIn(below, depth + 1)]] : []
  })
}
