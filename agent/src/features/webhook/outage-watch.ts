/**
 * Posts that there is no leader. Nothing can be stored then, so the voters that reach each other agree by asking: the first by name
 * that can post does, and the others copy its note. The next leader collects the notes, and posts the end.
 *
 * Voters that are cut off from each other cannot agree, so each side without a leader posts once.
 */
import { randomUUID } from 'node:crypto'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import { namesText } from '../../model/gateways/progress-text.ts'
import type { Fleet, FleetProblem } from '../fleet/feature.ts'
import { type Outage, outage } from './api-types.ts'
import { newsMessage } from './message.ts'
import type { Poster } from './poster.ts'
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
  readonly #host: Poster
  readonly #file: string | null
  #note: Outage | null
  #leaderlessSince: number | null = null

  /** @param file keeps the note across a restart; null for no file */
  constructor(host: Poster, file: string | null) {
    this.#host = host
    this.#file = file
    this.#note =
      file === null
        ? null
        : parsedOrNull(() => outage.parse(JSON.parse(readFileSync(file, 'utf8'))))
  }

  get note(): Outage | null {
    return this.#note
  }

  /** Call this only on a voter, and never concurrently. */
  async look(facts: OutageFacts): Promise<void> {
    const { setting, hasLeader, now } = facts
    const { open, outages } = this.#host.posted(setting.urlId)
    const isPending = (note: Outage | null | undefined): note is Outage =>
      note?.urlId === setting.urlId && !outages.includes(note.id)
    if (this.#note !== null && !isPending(this.#note)) this.#keep(null)
    this.#leaderlessSince = hasLeader ? null : (this.#leaderlessSince ?? now)
    const since = this.#leaderlessSince
    if (since === null || now - since < setting.delayMs || this.#host.sender.isPaused) return
    // The end of the last outage has not been posted yet, so the receiver already knows that there
    // is no leader.
    if (this.#note !== null || open.some(({ id }) => id === NO_LEADER_ID)) return
    const fleet = await this.#host.lookAtFleet(setting.delayMs)
    if (fleet.leader !== null) return
    const voters = await this.#host.askVoters()
    const posted = voters.map(({ value }) => value?.outage).find(isPending)
    if (posted !== undefined) return this.#keep(posted)
    const isOthersTurn = voters.some(
      ({ nodes: [name = ''], value }) =>
        name < facts.self && value?.urlId === setting.urlId && !value.isFailing,
    )
    if (!isOthersTurn) await this.#post(fleet, setting, since)
  }

  async #post(fleet: Fleet, { urlId, delayMs }: Setting, since: number): Promise<void> {
    const message = newsMessage(fleet.cluster, { begun: [noLeader(fleet, since)], ended: [] })
    if (await this.#host.sender.send(message, delayMs))
      this.#keep({ id: randomUUID(), since, urlId })
  }

  #keep(note: Outage | null): void {
    this.#note = note
    if (this.#file === null) return
    try {
      rmSync(this.#file, { force: true })
      // `x` follows no link that another user may have put into the socket's folder.
      if (note !== null)
        writeFileSync(this.#file, JSON.stringify(note), { flag: 'wx', mode: 0o600 })
    } catch {
      // Without the file, a restart during the outage may repeat the message.
    }
  }
}

function noLeader({ node, members }: Fleet, since: number): FleetProblem {
  const voters = members.filter(({ membership }) => membership === 'voter')
  const silent = voters.filter(({ status }) => status === null).map(({ id }) => id)
  const reach = `${node} knows no leader, and reaches ${voters.length - silent.length} of ${voters.length} voters`
  const detail = silent.length === 0 ? reach : `${reach}; no response from ${namesText(silent)}`
  return { id: NO_LEADER_ID, alert: 'RaftNginxNoLeader', node: null, since, detail }
}
