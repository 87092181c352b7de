/**
 * Detects that the leader runs a release before 1.3.0, which has no webhook and so posts no
 * problems. webhook.ts runs this check once a second on every voter, and reports the result as a
 * problem. The problem should be listed only once. So among the voters whose release has the
 * webhook, only the voter with the alphabetically first name reports it.
 */
import { isReason } from '../../../shared/model/gateways/reasons.ts'
import type { WebhookServices } from './poster.ts'

export interface Leadership {
  readonly self: string
  readonly leader: string | null
  readonly term: number
  /** The current time, in monotonic milliseconds. */
  readonly now: number
}

/** While the leader gives no response, the voters are asked again at this interval. */
const ASK_AGAIN_MS = 10_000

export class LeaderWatch {
  /**
   * The name of a leader that is too old to post. Null if the leader is new enough, or if another
   * voter reports the problem.
   */
  olderLeader: string | null = null
  readonly #webhook: Pick<WebhookServices, 'askVoters'>
  /** The term in which the voters were last asked, and when to ask again. */
  #asked = { term: -1, againAt: 0 }

  constructor(webhook: Pick<WebhookServices, 'askVoters'>) {
    this.#webhook = webhook
  }

  /** Updates `olderLeader`. Call this only on a voter, and never concurrently. */
  async check({ self, leader, term, now }: Leadership): Promise<void> {
    if (leader !== this.olderLeader) this.olderLeader = null
    if (leader === null || leader === self) return
    if (term === this.#asked.term && now < this.#asked.againAt) return

    // `silence` says why the leader has not responded, and is null after a response.
    const voters = await this.#webhook.askVoters()
    const { silence } = voters.find(({ nodes }) => nodes.includes(leader)) ?? {}
    // A leader that has responded has the webhook. Its release can change only with a restart,
    // which begins a new term. So the leader is not asked again in this term.
    this.#asked = { term, againAt: silence === null ? Infinity : now + ASK_AGAIN_MS }

    // A voter's response has a `value` only if the voter's release has the webhook.
    const isReportedByOther = voters.some(({ nodes: [name = ''], value }) => value && name < self)
    const isLeaderTooOld = silence && isReason(silence, 'agent-too-old')
    this.olderLeader = isLeaderTooOld && !isReportedByOther ? leader : null
  }
}
