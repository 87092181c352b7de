/**
 * Judges the site manager of a member by the ends of its processes: when to start the next one, and when to give up the leadership.
 * Only the leader's site manager bans, checks backends, renews certificates and posts alerts, so a leader whose site manager stays dead
 * stops all that for the whole cluster.
 */
import type { Cancel, Clock } from '../../lib/os/clock.ts'
import { sendToOperatorPort } from '../../platform/agent-client.ts'
import type { NodeId } from '../../raft/types.ts'
import type { Agent } from '../feature.ts'
import type { SiteManagerState } from './interface.ts'

/** A process that has run for this long has recovered from the earlier failures. */
export const STEADY_MS = 20_000
/** Failures in a row after which starting the site manager again does not help. A hang counts twice, because it lasts long. */
const STRIKES_MAX = 3
const RESTART_MS = [100, 1_000, 2_000, 5_000] as const
/** A process that was started this long after a handover has never led. */
const HANDOVER_SETTLES_MS = 10_000
/** For so long a node does not take the leadership back if leading is what makes its site manager fail. */
const BLAMED_MS = 3_600_000

export class SiteManagerWatch {
  readonly #clock: Pick<Clock, 'now' | 'wallMs'>
  #shown: Omit<SiteManagerState, 'mayLead'>
  #enteredAt: number
  #strikes = 0
  #handedOverAt: number | null = null

  constructor(clock: Pick<Clock, 'now' | 'wallMs'>) {
    this.#clock = clock
    this.#enteredAt = clock.now()
    this.#shown = { state: 'starting', since: clock.wallMs(), restarts: 0, lastFailure: null }
  }

  state(): SiteManagerState {
    const at = this.#handedOverAt
    const isBlamed = at !== null && this.#clock.now() - at < BLAMED_MS
    const isSound = this.#shown.state === 'running' && (this.#strikes === 0 || this.#isSteady())
    return { ...this.#shown, mayLead: isSound && !isBlamed }
  }

  /** Whether the site manager stays dead, although it is started again and again. */
  get isHopeless(): boolean {
    return this.#strikes >= STRIKES_MAX && this.#shown.state !== 'running'
  }

  enter(state: SiteManagerState['state']): void {
    if (state === this.#shown.state) return
    if (this.#isSteady()) this.#strikes = 0
    this.#enteredAt = this.#clock.now()
    this.#shown = { ...this.#shown, state, since: this.#clock.wallMs() }
  }

  /** @returns the time until the next start, ms */
  noteFailure(why: string, { hasHung }: { readonly hasHung: boolean }): number {
    this.enter('down')
    this.#strikes += hasHung ? 2 : 1
    this.#shown = { ...this.#shown, restarts: this.#shown.restarts + 1, lastFailure: why }
    // It fails on a follower too, so leading is not the cause.
    if (this.#clock.now() - (this.#handedOverAt ?? 0) > HANDOVER_SETTLES_MS)
      this.#handedOverAt = null
    return RESTART_MS[Math.min(this.#strikes, RESTART_MS.length) - 1] ?? 0
  }

  noteHandover(): void {
    this.#handedOverAt = this.#clock.now()
  }

  #isSteady(): boolean {
    return this.#shown.state === 'running' && this.#clock.now() - this.#enteredAt >= STEADY_MS
  }
}

// A leader whose site manager stays dead passes the leadership to a voter whose site manager works. If there is none, it goes on leading.

const CHECK_MS = 1_000
/** After a transfer that has failed. Writes wait during each, for seconds if the target's disk hangs. */
const PAUSE_MS = 30_000

/** In a response of `/readyz`: `mayLead` is false. On the wire. */
export const UNFIT_HEADER = 'x-raft-unfit-to-lead'

type Leader = Pick<Agent, 'node' | 'peers' | 'clock' | 'logger'>

export function startHandovers(agent: Leader, watch: SiteManagerWatch): Cancel {
  const { clock, node } = agent
  let nextTryAt = Number.NEGATIVE_INFINITY
  return clock.every(CHECK_MS, () => {
    if (clock.now() < nextTryAt || !watch.isHopeless || node.status().role !== 'leader') return
    nextTryAt = Number.POSITIVE_INFINITY
    void handOver(agent, watch).then(pauseMs => {
      nextTryAt = clock.now() + pauseMs
    })
  })
}

/** @returns how long to wait before the next attempt, in ms */
async function handOver(agent: Leader, watch: SiteManagerWatch): Promise<number> {
  const voters = await fitVoters(agent)
  for (const to of voters) {
    if ((await agent.node.transferLeadership(to)).kind !== 'done') continue
    watch.noteHandover()
    agent.logger.warn(
      { to },
      'handed the leadership over, because the site manager of this node stays down',
    )
    return 0
  }
  return voters.length === 0 ? 0 : PAUSE_MS
}

/** Asks `/readyz`, because agents that do not authenticate each other have no token for `/status`. */
async function fitVoters({ node, peers }: Leader): Promise<NodeId[]> {
  const { id: self, members } = node.status()
  const send = peers.send ?? sendToOperatorPort
  const others = members.filter(({ id, role }) => id !== self && role === 'voter')
  const request = { method: 'GET', path: '/readyz', signal: AbortSignal.timeout(CHECK_MS) }
  const fit = others.map(async member => {
    const response = await send(member, request, '').catch(() => null)
    return response?.status === 200 && !response.headers[UNFIT_HEADER] ? [member.id] : []
  })
  return (await Promise.all(fit)).flat()
}
