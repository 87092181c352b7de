/**
 * During a rollout, each gateway that the leader asks probes its own nginx for the names, schemes and ports that the changed sites
 * had before. Visitors who fail there are in no log. features/traffic/probes has the probes.
 */
import type { RuleBook } from '../../changes/rule-book.ts'
import type { Site } from '../../model/sites/site.ts'
import type { Clock } from '../../os/clock.ts'
import { ProbeSchedule, type SiteProbes, type Target } from '../traffic/feature.ts'
import { CAUSE_CHARS_MAX, FAILING_NAMES_MAX, type FailingName } from './name-verdict.ts'

interface Options {
  readonly book: Pick<RuleBook, 'staged' | 'groups'>
  readonly node: string
  readonly siteProbes: Pick<SiteProbes, 'listeners' | 'failures'>
  readonly clock: Pick<Clock, 'now'>
}

interface Run {
  readonly id: number
  readonly targets: readonly Target[]
  readonly schedule: ProbeSchedule
  /** The URLs that were already failing when the run began. */
  readonly failedBefore: ReadonlySet<string>
  /** The sites that nginx served in the last round. */
  sites: ReadonlyMap<string, Site> | null
}

/** This budget is for one round a second. */
const BUDGET = { urgent: 20, failing: 10, routine: 2, restMs: 5_000 }
const ROUND_MS_MIN = 500
const KIND = 'site'

export class NameProbes {
  readonly #options: Options
  #run: Run | null = null
  #faulty: ReadonlyMap<string, string> = new Map()
  #roundAt = Number.NEGATIVE_INFINITY

  constructor(options: Options) {
    this.#options = options
  }

  /**
   * Starts a round, and returns the failures that earlier rounds found. Returns null if the rollout
   * has no staged change here.
   */
  look(id: number): FailingName[] | null {
    const { book } = this.#options
    if (book.staged.current?.id !== id) return null
    const run = this.#run?.id === id ? this.#run : this.#begin(id)
    this.#run = run
    this.#round(run)
    return run.schedule.failures.slice(0, FAILING_NAMES_MAX).map(({ target, cause, count }) => {
      const { site, url } = target
      const isNew = !run.failedBefore.has(url)
      return { site, url, cause: cause.slice(0, CAUSE_CHARS_MAX), count, isDropped: false, isNew }
    })
  }

  #round(run: Run): void {
    const { listeners } = this.#options.siteProbes
    const { facts } = listeners
    const now = this.#options.clock.now()
    if (now - this.#roundAt < ROUND_MS_MIN || !facts.hasLoadedSites()) return
    this.#roundAt = now
    this.#faulty = facts.siteProblems()
    if (run.sites !== facts.sites()) run.schedule.hurry(run.targets)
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
    const schedule = new ProbeSchedule(BUDGET, async target =>
      listeners.isServed(target)
        ? (this.#faulty.get(target.site) ?? listeners.probe(target))
        : undefined,
    )
    schedule.setTargets(targets)
    const failedBefore = new Set(failures.map(({ target }) => target.url))
    return { id, targets, schedule, failedBefore, sites: null }
  }

  #stored(id: string): Site | null {
    return this.#options.book.staged.before(`${KIND}/${id}`) as Site | null
  }
}
