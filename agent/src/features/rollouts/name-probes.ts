/**
 * During a rollout, each gateway that the leader asks probes its own nginx for the names, schemes and ports that the changed sites
 * had before. Visitors who fail there are in no log. features/traffic/probes has the probes.
 */
import type { RuleBook } from '../../changes/rule-book.ts'
import type { Site } from '../../model/sites/site.ts'
import { ProbeSchedule, type SiteProbes, type Target } from '../traffic/feature.ts'

export interface FailingName {
  readonly url: string
  readonly cause: string
  /** probes in a row; 0: it has failed before the change too */
  readonly count: number
}

interface Options {
  readonly book: Pick<RuleBook, 'staged' | 'groups'>
  readonly node: string
  readonly siteProbes: Pick<SiteProbes, 'listeners' | 'failures'>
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

export const FAILURES_MAX = 100
/** For a round each second. */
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
   * Starts a round, and returns what the earlier ones have found. Null: the rollout has no staged change here.
   * @param now monotonic ms
   */
  look(id: number, now: number): FailingName[] | null {
    if (this.#options.book.staged.current?.id !== id) return null
    const run = this.#run?.id === id ? this.#run : this.#begin(id)
    this.#run = run
    this.#round(run, now)
    return run.schedule.failures.slice(0, FAILURES_MAX).map(({ target: { url }, cause, count }) => {
      return { url, cause: cause.slice(0, 300), count: run.failedBefore.has(url) ? 0 : count }
    })
  }

  #round(run: Run, now: number): void {
    const { facts } = this.#options.siteProbes.listeners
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
    const stored = book.staged.idsOf(KIND).flatMap(name => {
      const site = book.staged.before(`${KIND}/${name}`) as Site | null
      const wasServed = site !== null && !site.off && book.groups.isIn(node, site.group)
      return wasServed ? listeners.targetsOf(name, site) : []
    })
    // What the change drops is the most likely to fail.
    const isKept = (target: Target): boolean => listeners.siteOf(target) === target.site
    const targets = stored.toSorted((a, b) => Number(isKept(a)) - Number(isKept(b)))
    const schedule = new ProbeSchedule(
      BUDGET,
      async target => this.#faulty.get(target.site) ?? listeners.probe(target),
    )
    schedule.setTargets(targets)
    const failedBefore = new Set(failures.map(({ target }) => target.url))
    return { id, targets, schedule, failedBefore, sites: null }
  }
}
