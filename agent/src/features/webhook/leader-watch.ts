/** Notices a leader of a release without the webhook, which posts nothing. One voter reports that, so that it is listed once. */
import { isReason } from '../../model/gateways/reasons.ts'
import type { Poster } from './poster.ts'

export interface Leadership {
  readonly self: string
  readonly leader: string | null
  readonly term: number
  /** The current time, in monotonic milliseconds. */
  readonly now: number
}

/** The leader is asked again at this interval until it has shown that it can post. */
const ASK_AGAIN_MS = 10_000

export class LeaderWatch {
  /**
   * The name of a leader that is too old to post. Null if there is none, or if another voter
   * reports it.
   */
  olderLeader: string | null = null
  readonly #host: Pick<Poster, 'askVoters'>
  #asked = { term: -1, againAt: 0 }

  constructor(host: Pick<Poster, 'askVoters'>) {
    this.#host = host
  }

  /** Call this only on a voter, and never concurrently. */
  async look({ self, leader, term, now }: Leadership): Promise<void> {
    if (leader !== this.olderLeader) this.olderLeader = null
    if (leader === null || leader === self) return
    if (term === this.#asked.term && now < this.#asked.againAt) return
    const voters = await this.#host.askVoters()
    const { silence } = voters.find(({ nodes }) => nodes.includes(leader)) ?? {}
    // An upgrade restarts the leader, so its release is the same for a whole term.
    this.#asked = { term, againAt: silence === null ? Infinity : now + ASK_AGAIN_MS }
    const isOthersTurn = voters.some(({ nodes: [name = ''], value }) => value && name < self)
    const isOlder = silence && isReason(silence, 'agent-too-old')
    this.olderLeader = isOlder && !isOthersTurn ? leader : null
  }
}
