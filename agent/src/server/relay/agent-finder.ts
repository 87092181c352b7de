/**
 * Chooses the agent for a relayed request. Agents are asked for their state only while there are requests, so an idle relay
 * sends nothing.
 *
 * Reads go to the leader too: it has applied every write that this gateway has acknowledged. Without a leader they go to the
 * agent that has applied the most. The agent on this host is one among the others, since it may be back at any moment.
 */

import { EventEmitter, once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import type { AgentLink } from './agent-link.ts'
import { MemberAgent, type Report } from './member-agent.ts'
import type { KnownMember } from './member-file.ts'

export interface AgentFinderOptions {
  /** A member that has moved may be listed with both addresses. */
  readonly members: () => Promise<readonly KnownMember[]>
  readonly linkTo: (member: KnownMember) => AgentLink
}

/** Interval of probes while there are requests, and while one of them waits for an agent. */
const PROBE_MS = 250
const URGENT_PROBE_MS = 20
/** Interval at which an idle relay reads the list of members. */
const LIST_MS = 10_000

export class AgentFinder {
  readonly #options: AgentFinderOptions
  /** by `keyOf` */
  readonly #agents = new Map<string, MemberAgent>()
  readonly #events = new EventEmitter().setMaxListeners(0)
  /** null: there are no requests to watch */
  #ticks: NodeJS.Timeout | null = null
  readonly #listings = setInterval(() => void this.#listMembers(), LIST_MS)
  #wakeUp: NodeJS.Timeout | null = null
  /** a leader that another agent has named: it may have joined while the agent on this host was down */
  #namedLeader: KnownMember | null = null
  #listed: Promise<void> = Promise.resolve()
  #listAgainAt = 0

  constructor(options: AgentFinderOptions) {
    this.#options = options
    void this.#listMembers()
  }

  /**
   * Null if no agent can take the request within that time; at once if all of them refuse connections.
   * @param refusing those that a read must avoid
   */
  async find(
    kind: 'read' | 'write',
    waitMs: number,
    refusing?: ReadonlySet<MemberAgent>,
  ): Promise<MemberAgent | null> {
    const deadline = performance.now() + waitMs
    for (;;) {
      await this.#listMembers()
      const agent = kind === 'read' ? this.#reader(refusing) : this.#leader()
      this.#probe(agent === null ? URGENT_PROBE_MS : PROBE_MS)
      if (agent !== null) {
        this.#ticks ??= setInterval(() => this.#watchRequests(), PROBE_MS).unref()
        return agent
      }
      const isAwaited = this.#all().some(each => each.isAwaited)
      const mayChange = this.reachesAgents || this.#all().some(each => each.isSilent)
      if (!isAwaited && (!mayChange || performance.now() >= deadline)) return null
      await this.#news()
    }
  }

  /** Whether any agent answers. */
  get reachesAgents(): boolean {
    return this.#all().some(agent => agent.report !== null)
  }

  close(): void {
    this.#stopWatching()
    clearInterval(this.#listings)
    for (const agent of this.#all()) agent.close()
  }

  #all(): MemberAgent[] {
    return [...this.#agents.values()]
  }

  #leader(): MemberAgent | null {
    const leaders = this.#all().filter(({ report, member }) => report?.leader === member.id)
    return highest(leaders, 'term')
  }

  #reader(refusing?: ReadonlySet<MemberAgent>): MemberAgent | null {
    const leader = this.#leader()
    if (leader?.report?.servesReads && !refusing?.has(leader)) return leader
    if (this.#all().some(agent => agent.isAwaited)) return null
    const serving = this.#all().filter(agent => agent.report?.servesReads && !refusing?.has(agent))
    return highest(serving, 'appliedIndex')
  }

  /** Resolves after the next report, or when it is time to ask again. */
  async #news(): Promise<void> {
    this.#wakeUp ??= setTimeout(() => {
      this.#wakeUp = null
      this.#events.emit('news')
    }, URGENT_PROBE_MS)
    await once(this.#events, 'news')
  }

  #probe(maxAgeMs: number): void {
    for (const agent of this.#all()) {
      if (agent.needsProbe(maxAgeMs)) void agent.probe().then(() => this.#onReport(agent))
    }
  }

  async #onReport(agent: MemberAgent): Promise<void> {
    this.#events.emit('news')
    const leader = agent.report?.leader ?? null
    const isReached = ({ member, report, isAwaited }: MemberAgent) =>
      member.id === leader && (report !== null || isAwaited)
    if (leader === null || this.#all().some(isReached)) return
    const named = await agent.askForLeader()
    if (named === null || this.#agents.has(keyOf(named))) return
    this.#namedLeader = named
    this.#add(named)
  }

  /** A host that has lost power closes no connection. Its requests are given up once another node leads. */
  #watchRequests(): void {
    if (!this.#all().some(agent => agent.isInUse)) {
      this.#stopWatching()
      return
    }
    this.#probe(PROBE_MS / 2)
    if (this.#leader() === null) return
    for (const agent of this.#all()) if (agent.isSilent) agent.abandonImpatientRequests()
  }

  #stopWatching(): void {
    if (this.#ticks !== null) clearInterval(this.#ticks)
    this.#ticks = null
  }

  /** The list is on the agent's disk. If that hangs, requests go on with the members that are known. */
  #listMembers(): Promise<void> {
    if (performance.now() < this.#listAgainAt) return this.#listed
    this.#listAgainAt = Number.POSITIVE_INFINITY
    const listing = this.#options.members().then(members => {
      this.#setMembers(members)
      this.#listAgainAt = performance.now() + PROBE_MS
    })
    this.#listed = this.#agents.size === 0 ? listing : Promise.race([listing, sleep(PROBE_MS)])
    return this.#listed
  }

  #setMembers(listed: readonly KnownMember[]): void {
    const members = this.#namedLeader === null ? listed : [...listed, this.#namedLeader]
    for (const member of members) this.#add(member)
    const keys = new Set(members.map(keyOf))
    for (const [key, agent] of this.#agents) {
      if (keys.has(key) || agent.isInUse) continue
      agent.close()
      this.#agents.delete(key)
    }
  }

  #add(member: KnownMember): void {
    if (this.#agents.has(keyOf(member))) return
    this.#agents.set(keyOf(member), new MemberAgent(member, this.#options.linkTo(member)))
  }
}

function keyOf({ id, address, raftBind }: KnownMember): string {
  return `${id} ${address} ${raftBind}`
}

function highest(
  agents: MemberAgent[],
  field: keyof Pick<Report, 'term' | 'appliedIndex'>,
): MemberAgent | null {
  return agents.sort((a, b) => (b.report?.[field] ?? 0) - (a.report?.[field] ?? 0))[0] ?? null
}
