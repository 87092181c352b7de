/**
 * The fleet of `scripts/bench edges`, and a twin of its core that has no edges.
 *
 *     three voters ◄── wire ── light feeders, one process ◄── wire ── light edges, 100 to a process; whole hosts with nginx
 */

import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { promisify } from 'node:util'
import { keyText, publicKeyText } from '../../../agent/src/lib/os/key-pairs.ts'
import type { TreeHost } from '../../../agent/src/server/edges/links/link-api.ts'
import { createTreeKey } from '../../../agent/src/server/edges/roster/keys.ts'
import { newestLeader } from '../../lib/agent-server.ts'
import { buildOf, programOf } from '../../lib/builds.ts'
import { CLI_PROGRAM } from '../../lib/compiler-server.ts'
import { addEdge } from '../../lib/edges.ts'
import { agentUrl, type NodePlace, type Place } from '../../lib/layout.ts'
import { operate } from '../../lib/operator.ts'
import { serverEnvironment } from '../../lib/processes.ts'
import { until } from '../../lib/until.ts'
import { jsonAt } from '../client.ts'
import { type Session, startCluster } from '../session.ts'
import { shareToken } from '../tokens.ts'
import type { Crowd, EdgeState, LightEdge } from './crowd.ts'
import { Remote } from './remote.ts'
import type { Wire } from './wire.ts'

/** Offsets from the base port. The voters and whole hosts have 100 ports each below these. */
export const HOSTS_MAX = 20
const TWIN_PORT = 2_400
const ORIGIN_PORT = 2_700
const FEEDER_PORT = 2_701
/** One of so many light edges can feed. */
const FEEDER_SHARE = 32
/** Edges in one process. New edges get a new process, because their catching up would delay edges that already run. */
const GROUP_EDGES = 100
const CURRENT_MS = 2_500
const PATIENCE_MS = 300_000

export interface FleetOptions {
  readonly hosts: number
  readonly sites: number
  readonly roundTripMs: number
}

export function siteName(number: number): string {
  return `site${number}.example`
}

/** @returns what the command has printed */
export async function command(node: NodePlace, words: readonly string[]): Promise<string> {
  const args = [join(buildOf(node), CLI_PROGRAM), ...words, '--endpoint', agentUrl(node)]
  const options = { env: serverEnvironment() }
  return (await promisify(execFile)(programOf(node, 'node'), args, options)).stdout
}

export function leaderOf({ nodes }: Place): Promise<NodePlace> {
  return until('a leader', () => newestLeader(nodes))
}

/** Light edges and their process. */
class Group {
  readonly edges: LightEdge[] = []
  process: Remote<Crowd> | null = null
}

export class Fleet {
  place: Place
  readonly twin: Place
  readonly options: FleetOptions
  readonly wire = new Remote<Wire>(new URL('./wire.ts', import.meta.url))
  readonly #feeders = new Group()
  readonly #groups = [this.#feeders]
  readonly #session: Session
  #voters: readonly TreeHost[] = []
  #starts = 0

  private constructor(session: Session, place: Place, twin: Place, options: FleetOptions) {
    this.#session = session
    this.place = place
    this.twin = twin
    this.options = options
    session.teardown(() =>
      Promise.all([this.wire.kill(), ...this.crowds.map(crowd => crowd.kill())]),
    )
  }

  static async start(session: Session, options: FleetOptions): Promise<Fleet> {
    const { basePort } = session
    const origin = createServer((_, response) => response.end('ok'))
    await once(origin.listen(basePort + ORIGIN_PORT, '127.0.0.1'), 'listening')
    session.teardown(async () => origin.close().closeAllConnections())
    const settings = (node: NodePlace) => ({ tree: { listen: `127.0.0.2:${node.raftPort + 1}` } })
    const place = await startCluster(session, { settings })
    const twin = await startCluster(session, { basePort: basePort + TWIN_PORT })
    const file = join(session.directory, 'sites.json')
    const site = { to: [`127.0.0.1:${basePort + ORIGIN_PORT}`], keepHttp: true }
    const sites = Array.from({ length: options.sites }, (_, at) => [siteName(at), site])
    writeFileSync(file, JSON.stringify({ name: 'bench', sites: Object.fromEntries(sites) }))
    for (const { nodes } of [place, twin])
      await command(nodes[0], ['apply', file, '--yes', '--timeout', '120'])
    const fleet = new Fleet(session, place, twin, options)
    await fleet.wire.call('open', { ...options, ports: fleet.corePorts })
    for (let at = 0; at < options.hosts; at++)
      fleet.place = await addEdge(fleet.place, `node${place.nodes.length + at}`)
    for (const edge of fleet.place.edges) shareToken(place.nodes[0], edge)
    return fleet
  }

  get corePorts(): number[] {
    return this.place.nodes.map(({ raftPort }) => raftPort + 1)
  }

  get crowds(): Remote<Crowd>[] {
    return this.#groups.flatMap(group => group.process ?? [])
  }

  get lightEdges(): number {
    return this.#groups.reduce((sum, { edges }) => sum + edges.length, 0)
  }

  get size(): number {
    return this.lightEdges + this.place.edges.length
  }

  /** Adds light edges, and waits until all edges follow. */
  async growTo(size: number): Promise<void> {
    const added: LightEdge[] = []
    const entries: object[] = []
    for (let at = this.lightEdges; at < size - this.place.edges.length; at++) {
      const name = `edge${at}`
      const key = createTreeKey()
      const feeds = at % FEEDER_SHARE === 0
      const port = feeds ? this.#session.basePort + FEEDER_PORT + at / FEEDER_SHARE : null
      added.push({ name, key: keyText(key), port })
      entries.push({ name, key: publicKeyText(key), ...(port && { address: `127.0.0.1:${port}` }) })
    }
    if (entries.length > 0) await this.#enrol(entries)
    await this.wire.call('open', {
      ...this.options,
      ports: added.flatMap(({ port }) => port ?? []),
    })
    const feeders = added.filter(({ port }) => port !== null)
    this.#feeders.edges.push(...feeders)
    await this.#run(this.#feeders, feeders)
    await this.current()
    const others = added.filter(({ port }) => port === null)
    while (others.length > 0) {
      const group = new Group()
      group.edges.push(...others.splice(0, GROUP_EDGES))
      this.#groups.push(group)
      await this.#run(group)
      await this.current()
    }
  }

  /** Starts edges with empty memory. */
  async #run(group: Group, edges: readonly LightEdge[] = group.edges): Promise<void> {
    if (edges.length === 0) return
    group.process ??= new Remote<Crowd>(new URL('./crowd.ts', import.meta.url))
    const directory = join(this.#session.directory, `light-${this.#starts++}`)
    const cluster = this.place.shape.clusterName
    await group.process.call('start', { edges, cluster, voters: this.#voters, directory })
  }

  /** Of the edges that run. */
  async states(): Promise<EdgeState[]> {
    const light = this.crowds.map(crowd => crowd.call('states'))
    return (await Promise.all([...light, ...this.place.edges.map(stateOfHost)])).flat()
  }

  /** Waits until every edge that runs has fresh data. */
  async current(): Promise<void> {
    const isCurrent = ({ stalenessMs, parent }: EdgeState): boolean =>
      parent !== null && stalenessMs !== null && stalenessMs < CURRENT_MS
    await this.#untilEach('follow the log', isCurrent)
  }

  /** @throws Error with one edge that does not */
  async #untilEach(what: string, check: (state: EdgeState) => boolean): Promise<void> {
    const deadline = performance.now() + PATIENCE_MS
    for (let turn = 1; ; turn++) {
      await pause(500)
      const late = (await this.states()).filter(state => !check(state))
      if (late.length === 0) return
      const text = `${late.length} edges do not ${what}, such as ${JSON.stringify(late[0])}`
      if (performance.now() > deadline) throw new Error(text)
      if (turn % 20 === 0) console.error(`waiting: ${text}`)
    }
  }

  async #enrol(edges: readonly object[]): Promise<void> {
    const request = { method: 'POST', body: JSON.stringify({ edges }), timeoutMs: 30_000 }
    const { status, body } = await operate(await leaderOf(this.place), '/v1/edges', request)
    if (status !== 200) throw new Error(`the edges were not added: ${body}`)
    const { voters } = JSON.parse(body) as { voters: (TreeHost & { id: string })[] }
    this.#voters = voters.map(({ id, address, key }) => ({ name: id, address, key }))
  }
}

interface HostStatus {
  readonly chain: Pick<EdgeState, 'index' | 'hash'>
  readonly stalenessMs: number | null
  readonly tree?: Pick<EdgeState, 'parent' | 'depth'>
}

async function stateOfHost({ id: name, httpPort }: NodePlace): Promise<EdgeState> {
  const status = await jsonAt<HostStatus>(httpPort, '/status')
  const { chain = { index: 0, hash: '' }, stalenessMs = null, tree } = status ?? {}
  return { name, ...chain, stalenessMs, parent: tree?.parent ?? null, depth: tree?.depth ?? 0 }
}
