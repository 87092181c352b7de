/**
 * The two jobs that post to the webhook. webhook.ts starts them.
 *
 * `announce` runs on the leader. Every few seconds it reads the current problems, lets tracker.ts decide which have begun or ended
 * (the "news"), and posts the news. It stores which problems it has posted, so that the next leader does not post them again.
 *
 * `OutageWatch` runs once a second on every voter, and posts that the cluster has no leader, which this file calls an "outage".
 * Without a leader nothing can be stored, so the voters agree by asking each other. Among the voters that can post, the voter with
 * the alphabetically first name posts the message, and keeps a "note" of the outage. The other voters copy the note instead of
 * posting. The next leader collects the notes, and posts that the outage has ended. In a network partition the voters cannot
 * agree, so each side without a leader posts once.
 */

import { randomUUID } from 'node:crypto'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import type { Clock } from '../../../lib/os/clock.ts'
import { namesText } from '../../../lib/pure/format.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { JobLease } from '../../../platform/cluster-job.ts'
import type { GatewayResponse } from '../../../platform/gather/topic.ts'
import type { FleetProblem } from '../../../types/problems.ts'
import type { Fleet } from '../feature.ts'
import type { VoterState } from './api-types.ts'
import { leaderlessPeriodSchema, type Outage } from './api-types.ts'
import { newsMessage } from './message.ts'
import type { Sender } from './sender.ts'
import type { PostingRecord, Setting } from './stored.ts'
import { POSTED } from './stored.ts'
import { NO_LEADER_ID, Tracker } from './tracker.ts'

/** The parts of the class `Webhook` that this job uses. */
interface AnnouncingWebhook extends WebhookServices {
  readonly agent: { readonly clock: Clock }
  setting(): Promise<Setting | null>
}

/** The longest pause between two readings of the problems. */
const POLL_MS_MAX = 5_000
/**
 * The webhook's delay is the time that an urgent problem must last before it is posted. The
 * problems are read at least this many times within that delay.
 */
const POLLS_PER_DELAY = 3

/**
 * Runs until this member loses the job's lease, the lock that lets only one member run the job. It
 * also ends if the webhook's URL or delay changes. `urlId` is a random id that changes with the
 * URL.
 */
export async function announce(
  webhook: AnnouncingWebhook,
  setting: Setting,
  lease: JobLease,
): Promise<void> {
  const { agent, sender } = webhook
  const { urlId, delayMs } = setting
  const shouldContinue = async (): Promise<boolean> => {
    const current = await webhook.setting()
    return !lease.signal.aborted && current?.urlId === urlId && current.delayMs === delayMs
  }
  const tracker = new Tracker(await webhook.posted(urlId), delayMs, agent.clock.wallMs())
  let lastStored = tracker.posted

  while (await shouldContinue()) {
    const [fleet, voters] = await Promise.all([webhook.fetchFleet(delayMs), webhook.askVoters()])
    if (!(await shouldContinue())) return

    const now = agent.clock.wallMs()
    tracker.observe(fleet.problems.filter(isPostable), now)

    // While the cluster had no leader, a voter may have posted the message "no leader". The voter reports that period
    // as an `outage`. The tracker records it as a posted problem, so that this leader posts a message that the problem
    // has ended.
    const outages = voters.flatMap(({ value }) => value?.outage ?? [])
    for (const outage of outages.filter(other => other.urlId === urlId))
      tracker.adoptLeaderlessPeriod(outage, now)

    // The sender pauses for a while after a failed attempt to post.
    const news = sender.isPaused ? null : tracker.news(now)
    if (news && (await sender.send(newsMessage(fleet.cluster, news), delayMs)))
      tracker.markPosted(news, now)

    const { posted } = tracker
    // A failed write is tried again in the next round. The error must not end the job, because the
    // restarted job would read the old record, and would post the same news again.
    if (posted !== lastStored && (await lease.write([POSTED.set('', posted)]).catch(() => null)))
      lastStored = posted
    await pause(Math.min(POLL_MS_MAX, delayMs / POLLS_PER_DELAY), null, { signal: lease.signal })
  }
}

/**
 * One problem is never posted: "messages cannot be delivered to the webhook". Such a message could
 * only arrive once delivery works again, and would then be wrong.
 */
function isPostable({ alert, subject }: FleetProblem): boolean {
  return alert !== 'RaftNginxWebhook' || subject !== 'delivery'
}

/** What both jobs need. The class `Webhook` implements it. */

export interface WebhookServices {
  /** Sends messages to the webhook's URL, and pauses after a failure. */
  readonly sender: Sender
  /**
   * Returns the stored record of what has been posted to a URL. The URL is secret, so a random id
   * stands for it.
   */
  posted(urlId: string): Promise<PostingRecord>
  /**
   * Asks the members for their state and problems. The edges are asked at most once in `delayMs`.
   */
  fetchFleet(delayMs: number): Promise<Fleet>
  /**
   * Asks every voter, including this one, whether that voter can post, and whether it has posted
   * the message "no leader".
   */
  askVoters(): Promise<readonly GatewayResponse<VoterState, never>[]>
}

export interface OutageFacts {
  readonly self: string
  readonly setting: Setting
  readonly hasLeader: boolean
  /** The current time, in Unix milliseconds. */
  readonly now: number
}

export class OutageWatch {
  readonly #webhook: WebhookServices
  readonly #file: string | null
  #note: Outage | null
  #leaderlessSince: number | null = null

  /** @param file keeps the note across a restart; null for no file */
  constructor(webhook: WebhookServices, file: string | null) {
    this.#webhook = webhook
    this.#file = file
    const read = (path: string) =>
      leaderlessPeriodSchema.parse(JSON.parse(readFileSync(path, 'utf8')))
    this.#note = file === null ? null : parsedOrNull(() => read(file))
  }

  get note(): Outage | null {
    return this.#note
  }

  /**
   * Posts the outage if it has lasted for the webhook's delay, unless another voter has posted it
   * or will post it. Call this only on a voter, and never concurrently.
   */
  async check(facts: OutageFacts): Promise<void> {
    const { setting, hasLeader, now } = facts
    // `open` has the posted problems that have not ended, and `outages` has the ids of the notes
    // that a leader has collected. `urlId` is a random id that changes with the webhook's URL.
    const { open, outages } = await this.#webhook.posted(setting.urlId)

    // A note is no longer needed once a leader has collected it, or once the webhook's URL has
    // changed.
    const isPending = (note: Outage | null | undefined): note is Outage =>
      note?.urlId === setting.urlId && !outages.includes(note.id)
    if (this.#note !== null && !isPending(this.#note)) this.#setNote(null)

    this.#leaderlessSince = hasLeader ? null : (this.#leaderlessSince ?? now)
    const since = this.#leaderlessSince
    // The sender pauses for a while after a failed attempt to post.
    if (since === null || now - since < setting.delayMs || this.#webhook.sender.isPaused) return

    // If "no leader" has been posted already, and no leader has posted the end of that outage yet,
    // a second message would add nothing.
    if (this.#note !== null || open.some(({ id }) => id === NO_LEADER_ID)) return
    // Another member may know a leader that this voter cannot reach.
    const fleet = await this.#webhook.fetchFleet(setting.delayMs)
    if (fleet.leader !== null) return

    const voters = await this.#webhook.askVoters()
    const othersNote = voters.map(({ value }) => value?.outage).find(isPending)
    if (othersNote !== undefined) return this.#setNote(othersNote)

    // A voter can post if it has decrypted the current URL, and its last attempt has not failed.
    const willOtherVoterPost = voters.some(
      ({ nodes: [name = ''], value }) =>
        name < facts.self && value?.urlId === setting.urlId && !value.isFailing,
    )
    if (!willOtherVoterPost) await this.#post(fleet, setting, since)
  }

  async #post(fleet: Fleet, { urlId, delayMs }: Setting, since: number): Promise<void> {
    const message = newsMessage(fleet.cluster, {
      begun: [noLeaderProblem(fleet, since)],
      ended: [],
    })
    if (await this.#webhook.sender.send(message, delayMs))
      this.#setNote({ id: randomUUID(), since, urlId })
  }

  /** Sets or clears the note, in memory and in the file. */
  #setNote(note: Outage | null): void {
    this.#note = note
    if (this.#file === null) return
    try {
      rmSync(this.#file, { force: true })
      // Another user may have put a symbolic link at this path. With the flag `x`, the write fails
      // instead of following the link.
      if (note !== null)
        writeFileSync(this.#file, JSON.stringify(note), { flag: 'wx', mode: 0o600 })
    } catch {
      // Without the file, a restart during the outage may repeat the message.
    }
  }
}

function noLeaderProblem({ node, members }: Fleet, since: number): FleetProblem {
  const voters = members.filter(({ membership }) => membership === 'voter')
  const silent = voters.filter(({ status }) => status === null).map(({ id }) => id)
  const reachText = `${node} knows no leader, and reaches ${voters.length - silent.length} of ${voters.length} voters`
  const detail =
    silent.length === 0 ? reachText : `${reachText}; no response from ${namesText(silent)}`
  return { id: NO_LEADER_ID, alert: 'RaftNginxNoLeader', node: null, since, detail }
}
