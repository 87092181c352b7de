/**
 * Who asks the servers of a pool. For a pool of all gateways that is this member. For a pool that is limited to a group it is a
 * member of that group, since others may not reach the servers, or know their names.
 */
import { z } from 'zod'
import type { MemberStatus, NodeApi } from '../../node/node-api.ts'
import type { SendToAgent } from '../../platform/agent-client.ts'
import { askAgent, MemberFailed } from '../../platform/members.ts'
import { asLogIndex } from '../../raft/types.ts'
import type { RuleBook } from '../rules/feature.ts'
import { hasHostName } from './addresses.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import { PoolMonitor } from './pool-monitor.ts'
import { probeServers, type ServerProbe } from './probe.ts'
import {
  type Check,
  type Findings,
  findingsSchema,
  type Pool,
  PROBE_PATH,
  probeAnswer,
  type RegisteredServers,
} from './schema.ts'
import { withRegistered } from './servers.ts'

export const ROUND_PATH = '/v1/pools/round'
/** Besides the time of the check: for lookups, and for the way. */
const SPARE_MS = 5_000
const APPLY_MS = 1_000

export const roundQuestion = z.strictObject({
  pool: POOL.id,
  isStaged: z.boolean().describe('As the staged change has the pool.'),
  index: z.int().min(0).describe('With the rules of this log index, or newer ones.'),
})
export const roundAnswer = z.strictObject({
  findings: findingsSchema.nullable().describe('Null: this member does not have the pool.'),
})

export interface RoundsOptions {
  readonly book: RuleBook
  readonly node: Pick<NodeApi<never, unknown>, 'status' | 'waitApplied'>
  readonly send: SendToAgent
}

export interface Round {
  readonly checker: string
  readonly findings: Findings
}

export function needsMonitor(pool: Pool, registered: RegisteredServers | undefined): boolean {
  if ((pool.check ?? pool.slowStartMs) !== undefined) return true
  return withRegistered(pool, registered).servers.some(server => hasHostName(server.address))
}

/** As the staged change has it; undefined if that does not put it in force. */
export function stagedPool(book: RuleBook, name: string): Pool | undefined {
  const pool = book.staged.writes.get(`${POOL.name}/${name}`)
  return pool && !pool.off ? (pool as Pool) : undefined
}

export class Rounds {
  readonly #options: RoundsOptions
  /** By the pool's name, for its stored and its staged version. */
  readonly #monitors = [new Map<string, PoolMonitor>(), new Map<string, PoolMonitor>()] as const
  /** By group: the member that has answered last. */
  readonly #checkers = new Map<string, string>()

  constructor(options: RoundsOptions) {
    this.#options = options
  }

  /** Looks up and checks the servers once. Null if no member of the pool's group answers. */
  run(name: string, pool: Pool, isStaged: boolean): Promise<Round | null> {
    const { book, send } = this.#options
    const body = { pool: name, isStaged, index: book.index }
    const timeoutMs = (pool.check?.timeoutMs ?? 0) + SPARE_MS
    const parse = (json: unknown) => roundAnswer.parse(json).findings
    return this.#inGroup(pool.group, async (checker, member) => {
      const findings = await (member === null
        ? this.#round(name, isStaged)
        : askAgent(send, member, { method: 'POST', path: ROUND_PATH, body, timeoutMs, parse }))
      return findings && { checker, findings }
    })
  }

  /** For the member that runs the checks. */
  async answer({
    pool,
    isStaged,
    index,
  }: z.output<typeof roundQuestion>): Promise<Findings | null> {
    const { book, node } = this.#options
    if (!(await node.waitApplied(asLogIndex(index), APPLY_MS))) return null
    await book.current()
    return this.#round(pool, isStaged)
  }

  /** As `probeServers`. If no member of the group answers, this one asks. */
  async probe(servers: readonly string[], check?: Check, group?: string): Promise<ServerProbe[]> {
    const question = {
      method: 'POST',
      path: PROBE_PATH,
      body: { servers, check },
      timeoutMs: Math.min(check?.timeoutMs ?? SPARE_MS, SPARE_MS) + SPARE_MS,
      parse: (json: unknown) => probeAnswer.parse(json).servers,
    } as const
    const found = await this.#inGroup(group, async (_, member) =>
      member === null
        ? probeServers(servers, check)
        : askAgent(this.#options.send, member, question),
    )
    return found ?? probeServers(servers, check)
  }

  /** Call it after each change of rules. A monitor goes on only from its own findings. */
  forgetOutdated(): void {
    const { book, node } = this.#options
    const { id } = node.status()
    const [stored, staged] = this.#monitors
    for (const name of stored.keys())
      if (!book.all(POOL).has(name) || (book.all(HEALTH).get(name)?.checker ?? id) !== id)
        stored.delete(name)
    for (const name of staged.keys()) if (!stagedPool(book, name)) staged.delete(name)
  }

  async #round(name: string, isStaged: boolean): Promise<Findings | null> {
    const { book } = this.#options
    const pool = isStaged ? stagedPool(book, name) : book.all(POOL).get(name)
    if (pool === undefined) return null
    const health = book.all(HEALTH).get(name)
    const monitors = this.#monitors[isStaged ? 1 : 0]
    const monitor = monitors.get(name) ?? new PoolMonitor((isStaged && health?.staged) || health)
    monitors.set(name, monitor)
    return monitor.round(withRegistered(pool, book.all(REGISTERED).get(name)))
  }

  /** Tries the members of the group until one has a result. @param ask gets null for this member */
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

  /** Those that are connected: the last checker first, then voters. */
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
