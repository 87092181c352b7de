/**
 * Decides which node checks the backends of a pool. For a pool of all gateways, that is this
 * member. For a pool that is limited to a group, it is a member of that group, because others may
 * not reach the backends or resolve their names. If no member of the group responds, a few of its
 * edges run the checks. They only report what they observe, and this member judges by their
 * majority.
 */
import { z } from 'zod'
import type { RuleBook } from '../../changes/rule-book.ts'
import type { CommonFields } from '../../model/rules/api-types.ts'
import type { RuleKind, RuleView } from '../../model/rules/kind.ts'
import type { MemberStatus, NodeApi } from '../../node/node-api.ts'
import type { SendToAgent } from '../../platform/agent-client.ts'
import { askAgent, MemberFailed } from '../../platform/gather/members.ts'
import { asLogIndex } from '../../raft/types.ts'
import { hasHostName, isLocal } from './addresses.ts'
import type { EdgeCheckers } from './edge-checkers.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import type { EveryGateway } from './local/every-gateway.ts'
import { PoolMonitor } from './pool-monitor.ts'
import { probeServers, type ServerProbe } from './probe.ts'
import {
  type Findings,
  findingsSchema,
  type Pool,
  PROBE_PATH,
  probeAnswer,
  type RegisteredServers,
  type SiteCheck,
  withoutRequest,
} from './schema.ts'
import { withRegistered } from './servers.ts'
import {
  agreedResult,
  agreedSighting,
  Lookout,
  probeResult,
  type Sighting,
  sightingSchema,
} from './sighting.ts'
import { SiteRequests } from './site-requests.ts'

export const ROUND_PATH = '/v1/pools/round'
/** Added to the check's timeout, for DNS lookups and the network. */
const SPARE_MS = 5_000
const APPLY_MS = 1_000
const NO_CHECKER = { passed: false, detail: 'no gateway of the group answers' }

export const roundQuestion = z.strictObject({
  pool: POOL.id,
  isStaged: z.boolean().describe('As the staged change has the pool.'),
  index: z.int().min(0).describe('With the rules of this log index, or newer ones.'),
})
export const roundAnswer = z.strictObject({
  findings: findingsSchema.nullable().describe('Null: this member does not have the pool.'),
  sighting: sightingSchema.optional().describe('From an edge, in place of findings.'),
})

export interface RoundsOptions {
  readonly book: RuleBook
  readonly node: Pick<NodeApi<never, unknown>, 'status' | 'waitApplied'>
  readonly send: SendToAgent
  readonly everyGateway: Pick<EveryGateway, 'probe'>
  /** Null on an edge. */
  readonly edges: Pick<EdgeCheckers, 'hasEdges' | 'ask'> | null
}

export interface Round {
  readonly checker: string
  readonly findings: Findings
}

export function needsMonitor(pool: Pool, registered: RegisteredServers | undefined): boolean {
  if ((pool.check ?? pool.slowStartMs) !== undefined) return true
  return withRegistered(pool, registered).servers.some(server => hasHostName(server.address))
}

/**
 * Returns the pool as the staged change has it, or undefined if that change does not make it
 * active.
 */
export function stagedPool(book: RuleBook, name: string): Pool | undefined {
  const pool = book.staged.writes.get(`${POOL.name}/${name}`)
  return pool && !pool.off ? (pool as Pool) : undefined
}

export class Rounds {
  readonly #options: RoundsOptions
  /**
   * The monitors by pool name: one map for the stored versions, and one for the staged versions.
   */
  readonly #monitors = [new Map<string, PoolMonitor>(), new Map<string, PoolMonitor>()] as const
  /**
   * The same pairs of maps for rounds that edges run: `#judges` on the member that judges, and
   * `#lookouts` on the edge.
   */
  readonly #judges = [new Map<string, PoolMonitor>(), new Map<string, PoolMonitor>()] as const
  readonly #lookouts = [new Map<string, Lookout>(), new Map<string, Lookout>()] as const
  /** The member of each group that responded last. */
  readonly #checkers = new Map<string, string>()
  #siteRequests: SiteRequests
  #stagedRequests: SiteRequests

  constructor(options: RoundsOptions) {
    this.#options = options
    this.#siteRequests = new SiteRequests(options.book)
    this.#stagedRequests = new SiteRequests(stagedView(options.book))
  }

  /**
   * Looks up and checks the backends once. Returns null if no gateway of the pool's group responds.
   */
  async run(name: string, pool: Pool, isStaged: boolean): Promise<Round | null> {
    const { book, send, edges } = this.#options
    const body = { pool: name, isStaged, index: book.index }
    const timeoutMs = (pool.check?.timeoutMs ?? 0) + SPARE_MS
    const parse = (json: unknown) => roundAnswer.parse(json).findings
    const question = { method: 'POST', path: ROUND_PATH, body, timeoutMs } as const
    const round = await this.#inGroup(pool.group, async (checker, member) => {
      const findings = await (member === null
        ? this.#round(name, isStaged)
        : askAgent(send, member, { ...question, parse }))
      return findings && { checker, findings }
    })
    if (round !== null || pool.group === undefined) return round
    const sightings = await edges?.ask(pool.group, {
      ...question,
      parse: json => sightingSchema.parse((json as { sighting?: unknown }).sighting),
    })
    const findings = sightings?.length ? this.#judge(name, isStaged, sightings) : null
    // The edges are not named, so that nothing is written when other edges take over.
    return findings && { checker: `edges of ${pool.group}`, findings }
  }

  /** Runs one round on behalf of the member that coordinates the checks. */
  async answer({
    pool,
    isStaged,
    index,
  }: z.output<typeof roundQuestion>): Promise<z.output<typeof roundAnswer>> {
    const { book, node, edges } = this.#options
    if (!(await node.waitApplied(asLogIndex(index), APPLY_MS))) return { findings: null }
    await book.current()
    if (edges !== null) return { findings: await this.#round(pool, isStaged) }
    const version = this.#versionOf(pool, isStaged)
    if (version === null) return { findings: null }
    const lookouts = this.#lookouts[isStaged ? 1 : 0]
    const lookout = lookouts.get(pool) ?? new Lookout(version.stored)
    lookouts.set(pool, lookout)
    return { findings: null, sighting: await lookout.look(version.pool) }
  }

  /** As `probeServers`. Every gateway of the group checks its own local backends, and one gateway checks the others. */
  async probe(
    servers: readonly string[],
    check?: SiteCheck,
    group?: string,
  ): Promise<ServerProbe[]> {
    const once = async (some: readonly string[]): Promise<ServerProbe[]> =>
      some.length === 0 ? [] : this.probeOnce(some, check, group)
    const local = servers.filter(address => isLocal(address) && !hasHostName(address))
    const [everywhere, others] = await Promise.all([
      this.#options.everyGateway.probe(local, check, group),
      once(servers.filter(address => !local.includes(address))),
    ])
    const untold = local.filter(address => everywhere.every(each => each.address !== address))
    const results = [...everywhere, ...others, ...(await once(untold))]
    return servers.flatMap(address => results.find(each => each.address === address) ?? [])
  }

  /** One gateway of the group asks. If none answers, this member asks, unless the group has edges. */
  async probeOnce(
    servers: readonly string[],
    check?: SiteCheck,
    group?: string,
  ): Promise<ServerProbe[]> {
    const question = {
      method: 'POST',
      path: PROBE_PATH,
      body: { servers, check },
      olderBody: check?.request && { servers, check: withoutRequest(check) },
      timeoutMs: Math.min(check?.timeoutMs ?? SPARE_MS, SPARE_MS) + SPARE_MS,
      parse: (json: unknown) => probeAnswer.parse(json).servers,
    } as const
    const found = await this.#inGroup(group, async (_, member) =>
      member === null
        ? probeServers(servers, check)
        : askAgent(this.#options.send, member, question),
    )
    const { edges } = this.#options
    if (found !== null || group === undefined || !edges?.hasEdges(group))
      return found ?? probeServers(servers, check)
    const results = z.array(probeResult).length(servers.length)
    const answers = await edges.ask(group, {
      ...question,
      parse: json => results.parse(question.parse(json)),
    })
    return servers.map((address, at) => ({
      address,
      ...(agreedResult(answers.flatMap(answer => answer[at] ?? [])) ?? NO_CHECKER),
    }))
  }

  /** Call this after each change of rules. A monitor may continue only from its own findings. */
  forgetOutdated(kinds: ReadonlySet<string>): void {
    const { book, node } = this.#options
    const { id } = node.status()
    const [stored, staged] = this.#monitors
    if (kinds.has('site')) this.#siteRequests = new SiteRequests(book)
    this.#stagedRequests = new SiteRequests(stagedView(book))
    keepOnly([stored], name => (book.all(HEALTH).get(name)?.checker ?? id) === id)
    keepOnly([staged, this.#judges[1], this.#lookouts[1]], name => Boolean(stagedPool(book, name)))
    keepOnly([stored, this.#judges[0], this.#lookouts[0]], name => book.all(POOL).has(name))
  }

  async #round(name: string, isStaged: boolean): Promise<Findings | null> {
    const version = this.#versionOf(name, isStaged)
    if (version === null) return null
    const monitors = this.#monitors[isStaged ? 1 : 0]
    const monitor = monitors.get(name) ?? new PoolMonitor(version.stored)
    monitors.set(name, monitor)
    return monitor.round(version.pool)
  }

  #judge(name: string, isStaged: boolean, sightings: readonly Sighting[]): Findings | null {
    const version = this.#versionOf(name, isStaged)
    if (version === null) return null
    const { pool, stored } = version
    const judges = this.#judges[isStaged ? 1 : 0]
    const last = judges.get(name)
    // Another node may have checked the pool meanwhile.
    const monitor = last?.hasFound(stored) ? last : new PoolMonitor(stored)
    judges.set(name, monitor)
    return monitor.judge(pool, agreedSighting(pool, sightings, stored))
  }

  /** Returns the pool with its registered backends and its stored findings. */
  #versionOf(name: string, isStaged: boolean): { pool: Pool; stored: Findings | undefined } | null {
    const { book } = this.#options
    const pool = isStaged ? stagedPool(book, name) : book.all(POOL).get(name)
    if (pool === undefined) return null
    const health = book.all(HEALTH).get(name)
    const stored = (isStaged && health?.staged) || health
    const requests = isStaged ? this.#stagedRequests : this.#siteRequests
    const registered = book.all(REGISTERED).get(name)
    return { pool: withRegistered(requests.addedTo(name, pool), registered), stored }
  }

  /**
   * Tries the members of the group until one returns a result.
   * @param ask gets null as `member` for this member
   */
  async #inGroup<Result>(
    group: string | undefined,
    ask: (id: string, member: MemberStatus | null) => Promise<Result | null>,
  ): Promise<Result | null> {
    const { book, node } = this.#options
    const { id } = node.status()
    if (group === undefined || book.groups.isIn(id, group)) return ask(id, null)
    for (const member of this.#membersOf(group)) {
      const result = await ask(member.id, member).catch((error: unknown) =>
        // Agents without certificates cannot ask each other while tokens are on.
        error instanceof MemberFailed && [401, 403].includes(error.status ?? 0)
          ? ask(id, null)
          : null,
      )
      if (result === null) continue
      this.#checkers.set(group, member.id)
      return result
    }
    return null
  }

  /** Returns the connected members of a group: the last checker first, then voters. */
  #membersOf(group: string): MemberStatus[] {
    const { book, node } = this.#options
    const { members, links } = node.status()
    const lost = new Set(links.flatMap(({ peer, lastError }) => (lastError === null ? [] : peer)))
    const rank = ({ id, role }: MemberStatus): number =>
      id === this.#checkers.get(group) ? 0 : role === 'voter' ? 1 : 2
    return members
      .filter(({ id }) => book.groups.isIn(id, group) && !lost.has(id))
      .sort((a, b) => rank(a) - rank(b))
  }
}

/** Returns the rules as they would be after the staged change. */
function stagedView(book: RuleBook): RuleView {
  const views = new Map<string, ReadonlyMap<string, CommonFields>>()
  const withStaged = <Rule extends CommonFields>(kind: RuleKind<Rule>) => {
    if (!views.has(kind.name)) {
      const rules = new Map<string, CommonFields>(book.all(kind))
      for (const id of book.staged.idsOf(kind.name)) {
        const rule = book.staged.writes.get(`${kind.name}/${id}`)
        if (rule && !rule.off) rules.set(id, rule)
        else rules.delete(id)
      }
      views.set(kind.name, rules)
    }
    return views.get(kind.name) as ReadonlyMap<string, Rule>
  }
  return { all: withStaged }
}

function keepOnly(maps: readonly Map<string, unknown>[], isKept: (pool: string) => boolean): void {
  for (const map of maps) for (const name of map.keys()) if (!isKept(name)) map.delete(name)
}
