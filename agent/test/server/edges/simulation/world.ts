/**
 * Runs the real feed (`edges/feed/`) on simulated voters, edges, links and clocks. A seed repeats a run. It checks all the time:
 *
 * - an edge applies nothing but the committed log, in order (edge.ts)
 * - an edge has every write that is older than the staleness which it claims
 * - the tree has no loop
 */
import assert from 'node:assert/strict'
import { EdgeFeed } from '../../../../src/server/edges/feed/edge-feed.ts'
import type { FeedDirectory } from '../../../../src/server/edges/feed/feed-api.ts'
import { type IsSignedBy, signatureCheck } from '../../../../src/server/edges/feed/signatures.ts'
import { FRESH_MS } from '../../../../src/server/edges/feed/staleness.ts'
import { VoterFeed } from '../../../../src/server/edges/feed/voter-feed.ts'
import { Chance } from '../../../raft/simulation/chance.ts'
import { Core, Voter } from './core.ts'
import { Edge, type EdgeSpec } from './edge.ts'
import { CLUSTER, type Lie } from './lies.ts'
import { Network, type Port } from './network.ts'
import { ProcessClock, Time } from './time.ts'

/** The most by which NTP changes the speed of a clock. */
const SKEW = 0.0005
const SILENT = { info: () => {}, warn: () => {}, error: () => {} }

export class World {
  readonly time = new Time()
  readonly network = new Network(this.time)
  readonly core = new Core(this.time)
  readonly chance: Chance
  readonly edges: Edge[] = []
  readonly childrenMax: number
  /** If set, gets for each write and each edge the time from the commit to the edge's state. */
  delays: number[] | null = null
  /** If set, gets what the edges warn of. */
  warnings: string[] | null = null
  readonly #voterPorts = new Map<Voter, Port>()
  readonly #byName = new Map<string, Edge>()
  readonly #voterFeeds = new Map<Voter, VoterFeed>()
  readonly #isSignedBy = remembering(signatureCheck(CLUSTER))
  #voterNames = 0
  #writes = 0
  #violation: unknown = null

  constructor(seed: number, { voters = 3, childrenMax = 32 } = {}) {
    this.childrenMax = childrenMax
    this.chance = new Chance(seed, 'tree')
    this.network.onParent = port => this.#check(() => assertNoLoop(port))
    this.core.setVoters(Array.from({ length: voters }, () => this.newVoter()))
    this.core.elect(this.core.voters[0] as Voter)
  }

  /** As `Time.run`. @throws the first violation */
  async run(ms: number, isDone: () => boolean = () => false): Promise<boolean> {
    const isOver = await this.time.run(ms, () => this.#violation !== null || isDone())
    if (this.#violation !== null) throw this.#violation
    return isOver
  }

  /** Runs until all running edges are fresh, and have what is committed now. @returns how long that took */
  async settle(limitMs: number): Promise<number> {
    const began = this.time.now
    const last = this.core.log.last
    const late = () =>
      this.running().filter(
        ({ index, feed }) => index < last || (feed.stalenessMs() ?? FRESH_MS) >= FRESH_MS,
      )
    await this.run(limitMs, () => late().length === 0)
    const states = late().map(({ host, index, feed }) => ({
      host: host.name,
      index,
      ...feed.status(),
    }))
    assert.equal(states.length, 0, `not at ${last}: ${JSON.stringify(states.slice(0, 3))}`)
    return this.time.now - began
  }

  /** Replaces the stream of writes. */
  write(perSecond: number, bytes = 100): void {
    const stream = ++this.#writes
    const next = () => {
      if (stream !== this.#writes) return
      const payload = Buffer.alloc(bytes, String(this.core.log.last))
      if (this.core.canCommit) this.core.log.append('command', payload)
      this.time.after(Math.round((2000 / perSecond) * this.chance.share()), next)
    }
    if (perSecond > 0) next()
  }

  running(): Edge[] {
    return this.edges.filter(({ process }) => process !== null)
  }

  childrenOf(voter: Voter): number {
    return this.#voterFeeds.get(voter)?.children ?? 0
  }

  /** What its present process has sent to edges. */
  bytesOf(voter: Voter): number {
    return this.#voterPorts.get(voter)?.bytesSent ?? 0
  }

  /** It runs, but is no member yet. */
  newVoter(): Voter {
    const voter = new Voter(`voter${this.#voterNames++}`)
    this.startVoter(voter)
    return voter
  }

  startVoter(voter: Voter): void {
    const { core } = this
    const clock = this.#newClock()
    const links = this.network.open(voter.host, clock)
    this.#voterPorts.set(voter, links)
    voter.clock = clock
    voter.provenAt = null
    const feed = new VoterFeed({
      cluster: CLUSTER,
      name: voter.host.name,
      key: voter.key,
      clock,
      links,
      logger: SILENT,
      node: core.tap(voter, clock),
      childrenMax: this.childrenMax,
      seed: this.#seed(),
      directory: this.#directory(() => voter.applied),
      edgeCount: () => this.edges.length,
      ledger: {
        onChange: () => () => {},
        change: async edits => {
          if (core.canCommit) core.changeLedger(edits)
          return true
        },
      },
    })
    this.#voterFeeds.set(voter, feed)
  }

  killVoter(voter: Voter): void {
    this.network.kill(voter.host.name)
    this.#voterFeeds.delete(voter)
    voter.clock = null
  }

  /** Enrols edges in one entry, and starts them. */
  addEdges(count: number, spec: EdgeSpec = {}): Edge[] {
    const { log, voters } = this.core
    log.append('command', Buffer.from('enrolment'))
    const firstVoters = voters.map(({ host }) => host)
    return Array.from({ length: count }, () => {
      const name = `edge${this.edges.length}`
      const host = { name, key: name.padEnd(43, '-'), address: spec.feeds ? `${name}:8187` : null }
      const check = (test: () => void) => this.#check(test)
      const onApplied = ({ index }: Edge, after: number) => {
        const taken = this.delays === null ? [] : log.committed.slice(after, index)
        for (const { at } of taken) this.delays?.push(this.time.now - at)
      }
      const edge = new Edge(host, { spec, firstVoters }, { log, check, onApplied })
      this.edges.push(edge)
      this.#byName.set(name, edge)
      this.start(edge)
      return edge
    })
  }

  start(edge: Edge): void {
    const { host, firstVoters, spec } = edge
    const clock = this.#newClock()
    const port = this.network.open(host, clock)
    const logger = { ...SILENT, warn: (_: object, line: string) => void this.warnings?.push(line) }
    const options = {
      cluster: CLUSTER,
      name: host.name,
      firstVoters,
      clock,
      logger,
      links: port,
      childrenMax: spec.feeds ? this.childrenMax : 0,
      sink: edge,
      seed: this.#seed(),
      directory: this.#directory(() => edge.index),
      onStatus: () => this.#check(() => this.#assertAsYoungAsClaimed(edge)),
    }
    edge.process = { feed: new EdgeFeed(options, this.#isSignedBy), port }
    edge.feed.start()
  }

  kill(edge: Edge): void {
    this.network.kill(edge.host.name)
    edge.process = null
  }

  /** Until it is killed. */
  makeLiar({ process }: Edge, lie: Lie): void {
    assert(process !== null)
    const { port } = process
    port.tamper = () => lie(this)
    for (const end of port.ends) if (end.other.port.parent === end.other) end.tamper = port.tamper()
  }

  #assertAsYoungAsClaimed({ host, index, process }: Edge): void {
    const claimedMs = process?.feed.stalenessMs() ?? null
    const missing = this.core.log.committed[index]
    if (process === null || claimedMs === null || missing === undefined) return
    const ageMs = (this.time.now - missing.at) * process.port.clock.speed
    if (ageMs <= claimedMs) return
    assert.fail(`${host.name} claims ${claimedMs} ms, but lacks a write of ${ageMs} ms ago`)
  }

  #directory(applied: () => number): FeedDirectory {
    const known = (name: string) => {
      const edge = this.#byName.get(name)
      return edge !== undefined && edge.enrolledAt <= applied() ? edge : null
    }
    return {
      edge: name => known(name)?.host ?? null,
      feeders: () =>
        this.edges
          .filter(({ spec, enrolledAt }) => spec.feeds && enrolledAt <= applied())
          .map(({ host }) => host),
      labels: name => {
        const region = known(name)?.spec.region
        return region === undefined ? {} : { region }
      },
    }
  }

  #check(test: () => void): void {
    try {
      test()
    } catch (error) {
      this.#violation ??= error
    }
  }

  #newClock(): ProcessClock {
    const { chance } = this
    const speed = 1 + chance.oneOf([-SKEW, 0, SKEW]) * 0.99
    return new ProcessClock(this.time, { offset: chance.within(0, 1e6), speed })
  }

  #seed(): number {
    return this.chance.within(0, 2 ** 31)
  }
}

function assertNoLoop(child: Port): void {
  const seen = new Set<Port>()
  for (let port = child; port.parent?.isOpen && port.parent.other.isOpen;) {
    assert(!seen.has(port), `a loop through ${port.host.name}`)
    seen.add(port)
    port = port.parent.other.port
  }
}

/** All edges get the same array of bytes, so each signature is verified once. */
function remembering(isSignedBy: IsSignedBy): IsSignedBy {
  const signers = new WeakMap<Uint8Array, string>()
  return (bytes, key) => {
    if (signers.get(bytes) !== key && isSignedBy(bytes, key)) signers.set(bytes, key)
    return signers.get(bytes) === key
  }
}
