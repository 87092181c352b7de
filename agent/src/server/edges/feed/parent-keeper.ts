/** Decides when an edge looks for a parent: it has none, its data stay old, its parent leads, or there may be a better one. */

import type { Cancel, Clock } from '../../../lib/os/clock.ts'
import { pauseAfter } from '../../../lib/pure/backoff.ts'
import type { Prng } from '../../../lib/pure/prng.ts'
import type { LinkFailed } from '../links/link-api.ts'
import type { Offer } from './offer.ts'
import type { ParentSearch } from './parent-search.ts'
import { FRESH_MS } from './staleness.ts'
import type { Uplink } from './uplink.ts'

/** Pauses between searches: they double from `firstMs` to `maxMs`, and a random half is left out. */
const PAUSES = {
  orphan: { firstMs: 500, maxMs: 8_000 },
  old: { firstMs: 1_000, maxMs: 30_000 },
  /** The parent says that it is cut off. It probably finds its way back, and all its children with it. */
  'cut-off': { firstMs: 8_000, maxMs: 60_000 },
  'at-leader': { firstMs: 1_000, maxMs: 60_000 },
  content: { firstMs: 5_000, maxMs: 30_000 },
} as const
type Mood = keyof typeof PAUSES

/** An edge with old data waits this long for the next progress, and this long in all. Both double with each parent that fails so. */
const PATIENCE_MS = { silent: 4_000, whole: 30_000 }
const DOUBLINGS_MAX = 5
/** A snapshot that arrives at least so fast does not use the patience up. */
const SNAPSHOT_BYTES_PER_MS = 32
/** How often an edge that is fed well measures the round trip to one more host. */
const EXPLORE_MS = 600_000
const SHORT_LIVED_MS = 5_000
/** The children of a lost parent spread their first search over this time. */
const SPREAD_MS = { least: 200, perChild: 8, most: 4_000 }

export interface KeeperOptions {
  readonly search: ParentSearch
  readonly clock: Clock
  readonly chance: Prng
  uplink(): Uplink | null
  stalenessMs(): number | null
  /** Whether the edge itself is the reason for old data: it is stuck, or applies something. */
  isOccupied(): boolean
  /** @throws LinkFailed */
  adopt(offer: Offer): Promise<void>
  /** After a search without a result. */
  onNotFound(): void
  onError(error: unknown): void
}

export class ParentKeeper {
  readonly #options: KeeperOptions
  #mood: Mood = 'orphan'
  /** in this mood */
  #searches = 0
  #cancelSearch: Cancel = () => {}
  #searchAt = 0
  #isSearching = false
  #isStopped = false
  /** parents in a row that have not made the data fresh */
  #failedParents = 0
  /** parents in a row that were gone again at once */
  #shortLived = 0
  #oldSince = 0
  #exploreAt = 0
  #adoptedAt = 0

  constructor(options: KeeperOptions) {
    this.#options = options
  }

  /** Whether the edge has a parent, and has waited too long for young data. */
  get isOld(): boolean {
    return this.#mood === 'old' || this.#mood === 'cut-off'
  }

  start(): void {
    this.#searchAfter(this.#options.chance.between(0, SPREAD_MS.least))
  }

  /** @param hasLied it has sent what no honest parent sends */
  onParentGone({ host, advert }: Uplink, hasLied: boolean): void {
    const { chance, clock, search } = this.#options
    const { least, perChild, most } = SPREAD_MS
    // A parent that accepts this edge and drops it again must not keep it busy.
    const isShortLived = clock.now() - this.#adoptedAt < SHORT_LIVED_MS
    if (hasLied || isShortLived || !this.#isFresh) search.suspect(host)
    else search.avoid(host)
    this.#enter('orphan')
    this.#shortLived = isShortLived ? this.#shortLived + 1 : 0
    this.#searches = this.#shortLived
    const spreadMs = chance.between(0, Math.min(most, least + advert.children * perChild))
    this.#searchAfter(spreadMs + (isShortLived ? this.#pauseMs() : 0))
  }

  /** Call it every second, and when the parent's advert has changed. */
  check(): void {
    const uplink = this.#options.uplink()
    if (uplink === null) return
    const mood = this.#moodWith(uplink)
    if (mood === this.#mood) return
    this.#enter(mood)
    // Never later than planned: a parent could put the search off for ever by changing what it says.
    this.#searchAfter(Math.min(this.#pauseMs(), this.#searchAt - this.#options.clock.now()))
  }

  stop(): void {
    this.#isStopped = true
    this.#cancelSearch()
  }

  get #isFresh(): boolean {
    return (this.#options.stalenessMs() ?? FRESH_MS) < FRESH_MS
  }

  #moodWith(uplink: Uplink): Mood {
    const { isOccupied, clock, search } = this.#options
    const { advert, host } = uplink
    const now = clock.now()
    const isFresh = this.#isFresh
    if (isFresh) {
      this.#oldSince = now
      this.#failedParents = 0
      if (now - this.#adoptedAt > PATIENCE_MS.whole) search.forgive(host)
    }
    if (isFresh || !this.#isOverdue(uplink, now) || (isOccupied() && !this.isOld)) {
      return advert.stance === 'leader' ? 'at-leader' : 'content'
    }
    return advert.isFresh || advert.path.length === 1 ? 'old' : 'cut-off'
  }

  #isOverdue({ progressAt, snapshotBytes }: Uplink, now: number): boolean {
    const factor = 2 ** Math.min(DOUBLINGS_MAX, this.#failedParents)
    const wholeMs = PATIENCE_MS.whole * factor + snapshotBytes / SNAPSHOT_BYTES_PER_MS
    return now - progressAt > PATIENCE_MS.silent * factor || now - this.#oldSince > wholeMs
  }

  #enter(mood: Mood): void {
    this.#mood = mood
    this.#searches = 0
  }

  #pauseMs(): number {
    const ms = pauseAfter(this.#searches + 1, PAUSES[this.#mood])
    return this.#options.chance.between(ms / 2, ms)
  }

  #searchAfter(ms: number): void {
    this.#cancelSearch()
    if (this.#isStopped || this.#isSearching) return
    const { clock } = this.#options
    this.#searchAt = clock.now() + ms
    this.#cancelSearch = clock.after(Math.max(0, ms), () => void this.#searchAndPause())
  }

  async #searchAndPause(): Promise<void> {
    this.#isSearching = true
    // The state cannot be read while a snapshot replaces it.
    await this.#search().catch(error => this.#options.onError(error))
    this.#isSearching = false
    this.#searchAfter(this.#pauseMs())
  }

  async #search(): Promise<void> {
    const { search, uplink, adopt, onNotFound, clock } = this.#options
    const mood = this.#mood
    const before = uplink()
    this.#searches++
    const offer = await this.#find(before)
    const isHealed = this.#mood === 'content' && mood !== 'content'
    if (offer === null) return onNotFound()
    if (this.#isStopped || isHealed) return offer.decline()
    try {
      await adopt(offer)
    } catch (error) {
      search.refusals.set(offer.host.name, error as LinkFailed)
      search.suspect(offer.host)
      return onNotFound()
    }
    if (before !== null && (mood === 'old' || mood === 'cut-off')) {
      search.suspect(before.host)
      this.#failedParents++
    }
    this.#adoptedAt = clock.now()
    this.#oldSince = this.#adoptedAt
    this.#exploreAt = this.#nextExploration()
    if (uplink() !== null) this.#enter('content')
  }

  #find(current: Uplink | null): Promise<Offer | null> {
    const { search, clock } = this.#options
    const now = clock.now()
    if (current === null || this.#mood !== 'content') {
      return search.find(current)
    }
    // A move would interrupt the catching up.
    if (!this.#isFresh) return Promise.resolve(null)
    const explores = now >= this.#exploreAt
    if (explores) this.#exploreAt = this.#nextExploration()
    return search.improve(current, explores)
  }

  #nextExploration(): number {
    const { clock, chance } = this.#options
    return clock.now() + chance.between(EXPLORE_MS / 2, EXPLORE_MS)
  }
}
