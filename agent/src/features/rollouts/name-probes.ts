/**
 * During a rollout, each gateway that the leader asks probes its own nginx for the names, schemes and ports that the changed sites
 * had before. Visitors who fail there are in no log. features/traffic/probes has the probes.
 */
import type { RuleBook } from '../../changes/rule-book.ts'
import { SiteNames } from '../../model/sites/names.ts'
import type { Site } from '../../model/sites/site.ts'
import type { Clock } from '../../os/clock.ts'
import {
  type FleetTraffic,
  ProbeSchedule,
  type SiteProbes,
  type Target,
  USAGE_SECONDS,
} from '../traffic/feature.ts'
import { replacesNames } from './intent.ts'
import { CAUSE_CHARS_MAX, FAILING_NAMES_MAX, type FailingName } from './name-verdict.ts'

interface Options {
  readonly book: Pick<RuleBook, 'staged' | 'groups'>
  readonly node: string
  readonly siteProbes: Pick<SiteProbes, 'listeners' | 'failures'>
  readonly byPath: Pick<FleetTraffic['byPath'], 'working'>
  readonly clock: Pick<Clock, 'now' | 'wallMs'>
}

interface Run {
  readonly id: number
  readonly targets: readonly Target[]
  readonly schedule: ProbeSchedule
  /** URLs that failed when it began */
  readonly failedBefore: ReadonlySet<string>
  /** those that nginx ran in the last round */
  sites: ReadonlyMap<string, Site> | null
}

/** For a round each second. */
const BUDGET = { urgent: 20, failing: 10, routine: 2, restMs: 5_000 }
const ROUND_MS_MIN = 500
/** Successful requests of the last hour at this gateway. */
const USED_MIN = 3
const KIND = 'site'

export class NameProbes {
  readonly #options: Options
  #run: Run | null = null
  #faulty: ReadonlyMap<string, string> = new Map()
  #roundAt = Number.NEGATIVE_INFINITY

  constructor(options: Options) {
    this.#options = options
  }

  /** Starts a round, and returns what the earlier ones have found. Null: the rollout has no staged change here. */
  look(id: number): FailingName[] | null {
    const { book, siteProbes } = this.#options
    if (book.staged.current?.id !== id) return null
    const run = this.#run?.id === id ? this.#run : this.#begin(id)
    this.#run = run
    this.#round(run)
    return run.schedule.failures.slice(0, FAILING_NAMES_MAX).map(({ target, cause, count }) => {
      const { site, url } = target
      const isDropped = siteProbes.listeners.isDropped(target)
      const isNew = !run.failedBefore.has(url)
      return { site, url, cause: cause.slice(0, CAUSE_CHARS_MAX), count, isDropped, isNew }
    })
  }

  #round(run: Run): void {
    const { listeners } = this.#options.siteProbes
    const { facts } = listeners
    const now = this.#options.clock.now()
    if (now - this.#roundAt < ROUND_MS_MIN || !facts.hasLoadedSites()) return
    this.#roundAt = now
    this.#faulty = facts.siteProblems()
    if (run.sites !== facts.sites()) {
      run.schedule.hurry(run.targets)
      run.schedule.hurry(run.targets.filter(target => listeners.isDropped(target)))
    }
    run.sites = facts.sites()
    void run.schedule.round(now)
  }

  #begin(id: number): Run {
    const { book, node, siteProbes } = this.#options
    const { listeners, failures } = siteProbes
    const targets = book.staged.idsOf(KIND).flatMap(name => {
      const site = this.#stored(name)
      const wasServed = site !== null && !site.off && book.groups.isIn(node, site.group)
      return wasServed ? listeners.targetsOf(name, site) : []
    })
    const isMissed = new Map<string, boolean>()
    const schedule = new ProbeSchedule(BUDGET, async target => {
      if (listeners.isServed(target))
        return this.#faulty.get(target.site) ?? listeners.probe(target)
      if (!listeners.isDropped(target)) return undefined
      if (!isMissed.has(target.url)) isMissed.set(target.url, this.#isMissed(target))
      return isMissed.get(target.url) ? listeners.probe(target) : undefined
    })
    schedule.setTargets(targets)
    const failedBefore = new Set(failures.map(({ target }) => target.url))
    return { id, targets, schedule, failedBefore, sites: null }
  }

  #stored(id: string): Site | null {
    return this.#options.book.staged.before(`${KIND}/${id}`) as Site | null
  }

  /** A name may go if it is removed on purpose, or if nobody uses it. */
  #isMissed(target: Target): boolean {
    const before = this.#stored(target.site)
    const after = this.#options.book.staged.writes.get(`${KIND}/${target.site}`) ?? null
    return before !== null && replacesNames(target.site, before, after) && this.#hasVisitors(target)
  }

  #hasVisitors({ site, name }: Target): boolean {
    const { byPath, clock } = this.#options
    const now = Math.floor(clock.wallMs() / 1000)
    const all = [site, ...(this.#stored(site)?.aliases ?? [])]
    const names = new SiteNames(all.map(each => [each, {}]))
    const requests = byPath
      .working(site, now - USAGE_SECONDS, now + 1)
      .names.reduce((sum, [host, count]) => sum + (names.siteOf(host) === name ? count : 0), 0)
    return requests >= USED_MIN
  }
}
