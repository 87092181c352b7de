/**
 * Finds a parent. A search dials a few hosts at a time, and ends with the first wave in which one is fresh and has room:
 *
 * 1. the hosts that promise most (parent-ranking.ts)
 * 2. the voters
 * 3. the hosts that those have named, twice
 *
 * Otherwise the edge insists at a full parent. So it is fed also if no edge can feed, and after all feeders have died.
 */
import type { Prng } from '../../lib/prng.ts'
import type { CloseReason, LinkFailed, TreeHost } from '../links/link-api.ts'
import type { EdgeFeedOptions } from './feed-api.ts'
import type { Place } from './messages.ts'
import { Offer } from './offer.ts'
import { costOf, marginOf, type Prospect, sharedLabels, shuffled } from './parent-ranking.ts'

const WAVE_HOSTS = 3
/** A wave waits this long for its first good offer, and then this long for better ones. */
const WAVE_MS = { first: 2_000, others: 150 }
/** An edge insists at the leader only after it has reached no follower for so long. */
const LAST_RESORT_MS = 15_000
/** A host that has failed comes last for so long, and each further time for twice as long. */
const AVOID_MS = { first: 30_000, most: 1_800_000 }
const UNMEASURED_MS = 20
const NOTES_MAX = 512

/** The parent that an edge has. */
export interface Current {
  readonly host: TreeHost
  readonly place: Place
  readonly roundTripMs: number
}

export interface Need {
  readonly current: Current | null
  /** How long the edge has needed another parent. */
  readonly waitedMs: number
  /** Probably no host has younger data: ask few. */
  readonly isGentle: boolean
}

interface Note {
  roundTripMs?: number
  failures: number
  avoidUntil: number
}

/** One search. */
interface Round {
  readonly asked: Set<string>
  readonly offers: Offer[]
  /** A host will have room or an answer soon. */
  isBusy: boolean
  isOver: boolean
}

export interface SearchOptions
  extends Pick<EdgeFeedOptions, 'name' | 'childrenMax' | 'directory' | 'links' | 'clock'> {
  /** With each address at which it may be reached. */
  voters(): readonly TreeHost[]
  appliedIndex(): number
  readonly chance: Prng
}

export class ParentSearch {
  readonly #options: SearchOptions
  readonly #notes = new Map<string, Note>()
  /** As the last host has said. */
  #leader = ''
  /** Why hosts were not taken in the last search, by name. */
  readonly refusals = new Map<string, CloseReason>()

  constructor(options: SearchOptions) {
    this.#options = options
  }

  /** For an edge that has no parent, or one that does not feed it. */
  async find(need: Need): Promise<Offer | null> {
    const round = this.#begin(need.current)
    const width = need.isGentle ? 1 : WAVE_HOSTS
    const named = () => this.#named(round)
    const voters = () => this.#ranked(this.#options.voters())
    const waves = [() => this.#ranked(this.#known()), voters, named, named]
    this.refusals.clear()
    for (const hosts of waves) {
      await this.#wave(round, hosts(), width)
      if (round.offers.some(isWelcoming)) break
    }
    const fresh = round.offers.filter(({ place }) => place.isFresh && place.stance !== 'leader')
    const usable = fresh.length > 0 ? fresh : this.#lastResorts(round, need)
    return this.#end(round, usable)
  }

  /**
   * For an edge that is fed: dials one host that promises to be better, if there is any.
   * @param explores whether a host with an unknown round trip may be better
   */
  async improve(current: Current, explores: boolean): Promise<Offer | null> {
    const { clock, voters } = this.#options
    const now = this.#prospect(current)
    const limit = this.#cost({ ...now, children: 0 }) - marginOf(now)
    const unmeasuredMs = explores ? 0 : current.roundTripMs
    // If one voter is full, so are the others.
    const full = now.stance === 'full' && now.depth === 1 ? voters() : []
    const round = this.#begin(current)
    const promising = this.#ranked(this.#known(), unmeasuredMs).filter(
      host =>
        !full.some(({ name }) => name === host.name) &&
        host.name !== this.#leader &&
        this.#noteOf(host).avoidUntil <= clock.now() &&
        this.#estimate(host, unmeasuredMs) < limit,
    )
    await this.#wave(round, promising, 1)
    const better = round.offers.filter(
      offer => isWelcoming(offer) && this.#cost({ ...this.#offered(offer), children: 0 }) < limit,
    )
    for (const offer of round.offers) if (!better.includes(offer)) this.avoid(offer.host)
    return this.#end(round, better)
  }

  avoid(host: TreeHost): void {
    const note = this.#keptNote(host)
    const ms = Math.min(AVOID_MS.most, AVOID_MS.first * 2 ** note.failures++)
    note.avoidUntil = this.#options.clock.now() + ms
  }

  /** The host has fed this edge well. */
  forgive(host: TreeHost): void {
    Object.assign(this.#keptNote(host), { failures: 0, avoidUntil: 0 })
  }

  #begin(current: Current | null): Round {
    // A second link to the parent would replace the first.
    const asked = new Set([this.#options.name, current?.host.name ?? ''])
    this.#leader = current?.place.leader || this.#leader
    return { asked, offers: [], isBusy: false, isOver: false }
  }

  #end(round: Round, usable: readonly Offer[]): Offer | null {
    const costs = usable.map(offer => this.#cost(this.#offered(offer)))
    const best = usable[costs.indexOf(Math.min(...costs))] ?? null
    round.isOver = true
    for (const offer of round.offers) if (offer !== best) offer.decline()
    return best
  }

  /** The leader; else a host that is cut off itself, but has more of the log, or links this edge to its neighbours. */
  #lastResorts({ offers, isBusy }: Round, { current, waitedMs }: Need): Offer[] {
    const isDue = waitedMs >= LAST_RESORT_MS && !isBusy
    const leaders = offers.filter(({ place }) => place.stance === 'leader' && place.isFresh)
    if (leaders.length > 0) return isDue ? leaders : []
    const applied = this.#options.appliedIndex()
    const isLeaf = this.#options.childrenMax === 0
    return offers.filter(({ place: { index, path, stance } }) => {
      const links = current === null && index === applied && (isLeaf || path.length === 1)
      return stance !== 'leader' && (index > applied || links)
    })
  }

  /** Dials the first hosts that were not asked yet. Offers that come too late still count for the round. */
  #wave(round: Round, ranked: readonly TreeHost[], width: number): Promise<void> {
    const { clock } = this.#options
    const hosts = ranked
      .filter(host => !round.asked.has(host.name) && !round.asked.has(idOf(host)))
      .slice(0, width)
    if (hosts.length === 0) return Promise.resolve()
    return new Promise(resolve => {
      let left = hosts.length
      const cancels = [clock.after(WAVE_MS.first, resolve)]
      const onAnswer = () => {
        if (round.offers.some(isWelcoming)) cancels.push(clock.after(WAVE_MS.others, resolve))
        if (--left > 0) return
        for (const cancel of cancels) cancel()
        resolve()
      }
      for (const host of hosts) void this.#dial(round, host).then(onAnswer)
    })
  }

  async #dial(round: Round, host: TreeHost): Promise<void> {
    const { links, clock, name } = this.#options
    round.asked.add(idOf(host))
    try {
      const offer = await Offer.dial(host, links, clock)
      const { place } = offer
      this.#keptNote(host).roundTripMs = offer.link.roundTripMs
      this.#leader = place.leader || this.#leader
      round.asked.add(host.name)
      if (round.isOver || place.path.includes(name)) return offer.decline()
      round.offers.push(offer)
      if (!isWelcoming(offer)) this.refusals.set(host.name, whyNot(place))
    } catch (error) {
      const { code, message } = error as LinkFailed
      this.refusals.set(host.name, { code, message })
      if (code === 'busy') round.isBusy = true
      else this.avoid(host)
    }
  }

  #known(): TreeHost[] {
    return [...this.#options.directory.feeders(), ...this.#options.voters()]
  }

  /** What this edge's own roster says of a name comes before what a parent says. */
  #named({ offers }: Round): TreeHost[] {
    const voters = this.#options.voters()
    const named = offers.flatMap(({ place }) => place.others)
    const hosts = named.map(
      host =>
        this.#options.directory.edge(host.name) ??
        voters.find(({ name }) => name === host.name) ??
        host,
    )
    const unique = new Map(hosts.map(host => [idOf(host), host]))
    return [...unique.values()].filter(({ name, address }) => address && name !== this.#leader)
  }

  /** The most promising first; the leader and hosts that have failed come last, the one that failed longest ago first. */
  #ranked(hosts: readonly TreeHost[], unmeasuredMs = UNMEASURED_MS): TreeHost[] {
    const now = this.#options.clock.now()
    const rank = (host: TreeHost) => {
      const { avoidUntil } = this.#noteOf(host)
      const avoided = avoidUntil > now ? avoidUntil : Number(host.name === this.#leader)
      return { host, avoided, cost: this.#estimate(host, unmeasuredMs) }
    }
    return shuffled(hosts, this.#options.chance)
      .map(rank)
      .sort((a, b) => a.avoided - b.avoided || a.cost - b.cost)
      .map(({ host }) => host)
  }

  #estimate(host: TreeHost, unmeasuredMs: number): number {
    const isVoter = this.#options.voters().some(({ name }) => name === host.name)
    const { roundTripMs = unmeasuredMs } = this.#noteOf(host)
    const prospect = { depth: isVoter ? 1 : 2, sharedLabels: this.#shared(host), roundTripMs }
    return this.#cost({ ...prospect, stance: 'open', children: 0 })
  }

  #offered({ host, place, link }: Offer): Prospect {
    return this.#prospect({ host, place, roundTripMs: link.roundTripMs })
  }

  #prospect({ host, place, roundTripMs }: Current): Prospect {
    const { stance, children, path } = place
    return { stance, children, depth: path.length, sharedLabels: this.#shared(host), roundTripMs }
  }

  #cost(prospect: Prospect): number {
    return costOf(prospect, this.#options.childrenMax > 0)
  }

  #shared(host: TreeHost): number {
    const { directory, name } = this.#options
    return sharedLabels(directory.labels(name), directory.labels(host.name))
  }

  #noteOf(host: TreeHost): Note {
    return this.#notes.get(idOf(host)) ?? { failures: 0, avoidUntil: 0 }
  }

  #keptNote(host: TreeHost): Note {
    const note = this.#noteOf(host)
    this.#notes.delete(idOf(host))
    this.#notes.set(idOf(host), note)
    const [oldest = ''] = this.#notes.keys()
    if (this.#notes.size > NOTES_MAX) this.#notes.delete(oldest)
    return note
  }
}

function isWelcoming({ place }: Offer): boolean {
  return place.isFresh && place.stance === 'open'
}

function whyNot({ isFresh, stance }: Place): CloseReason {
  if (!isFresh) return { code: 'old', message: 'its own data are old' }
  return { code: stance, message: stance === 'full' ? 'it is full' : 'it leads' }
}

/** A voter may have two addresses. */
function idOf({ name, address }: TreeHost): string {
  return `${name} ${address}`
}
