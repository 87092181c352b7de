/**
 * Posts to the webhook that the cluster has no leader, which this file calls an "outage". All other
 * problems are posted by the leader. webhook.ts runs this check once a second on every voter.
 *
 * Without a leader nothing can be stored, so the voters agree by asking each other. Among the
 * voters that can post, the voter with the alphabetically first name posts the message, and keeps a
 * "note" of the outage. The other voters copy the note instead of posting. The next leader collects
 * the notes, and posts that the outage has ended. In a network partition the voters cannot agree,
 * so each side without a leader posts once.
 */
import { randomUUID } from 'node:crypto'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { namesText } from '../../../lib/pure/format.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { FleetProblem } from '../../../types/problems.ts'
import type { Fleet } from '../feature.ts'
import { leaderlessPeriodSchema, type Outage } from './api-types.ts'
import { newsMessage } from './message.ts'
import type { WebhookServices } from './poster.ts'
import type { Setting } from './stored.ts'
import { NO_LEADER_ID } from './tracker.ts'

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
    this.#note =
      file === null
        ? null
        : parsedOrNull(() => leaderlessPeriodSchema.parse(JSON.parse(readFileSync(file, 'utf8'))))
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
