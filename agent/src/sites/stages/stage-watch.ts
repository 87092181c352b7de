/**
 * Decides what happens to one stage of a rollout: the leader keeps watching the stage, waits for a
 * person, lets the stage pass, or withdraws the change. observer.ts calls `judge` once a second, on
 * the leader.
 *
 * A stage passes once all its gateways have run the change for the stage's time, with enough
 * traffic and no regression. That time restarts if a gateway stops running the change, if a probe
 * fails, or if the leader changes. Times are monotonic milliseconds.
 *
 * A regression is a significant worsening of the traffic at the gateways with the change, and a
 * `Regression` describes one. A "suspected" regression is a difference that is not significant yet. A
 * "probe" is a test request, for example to a URL of `--stage-probe`.
 */
import type { Progress } from '../model/stages/api-types.ts'
import type { Condition } from '../model/stages/trials.ts'
import { REQUESTS_MIN, type TrafficComparison } from './comparison.ts'
import type { NameVerdict } from './name-probes.ts'
import type { PathComparison } from './path-comparison.ts'
import { type Regression, textWithRemedy } from './statistics.ts'

/** What the leader has just found out about the stage's gateways. */
export interface StageState {
  /**
   * For each gateway of the stage, whether it runs the change, is loading it, is stuck or has
   * failed. A gateway is `stuck` if an obstacle keeps it from loading the change, and has `failed`
   * if the change does not work there.
   */
  readonly conditions: ReadonlyMap<string, Condition>
  /**
   * Set if a host name of a changed site fails the probes that a gateway sends to its own nginx.
   */
  readonly names?: NameVerdict | null
  /** Set if the change redirects visitors to a page that fails. */
  readonly brokenRedirect?: Regression | null
  /** Extends the text of a finding with the HTTP status that visitors have received. */
  withStatus?(finding: Regression): Regression
  /**
   * Requests the `--stage-probe` URLs. Returns why a request has failed, or null if all have
   * passed.
   */
  probe(): Promise<string | null>
}

export interface StageSettings {
  /** How long the stage is watched. */
  readonly seconds: number
  readonly hasProbes: boolean
  /**
   * Lists of sites and pools. Each list must get enough requests in total before the stage passes.
   */
  readonly needs: readonly (readonly string[])[]
  /** Whether the stage passes with a remark, instead of waiting, if it has too little traffic. */
  readonly passesWithoutTraffic: boolean
  /** Whether an earlier leader has begun this stage. */
  readonly isTakenOver?: boolean
}

export interface Verdict {
  /**
   * `hold` means that the stage needs more traffic or a person's decision.
   */
  readonly kind: 'watch' | 'hold' | 'pass' | 'withdraw'
  readonly why: string
}

/** The time limit for a gateway to test and load the changed nginx configuration. */
const LOAD_MS = 90_000
/**
 * If a gateway stops running the change, for example while its agent restarts, the change is
 * withdrawn after this time.
 */
const ABSENCE_MS = 30_000
/**
 * A busy agent may fail to respond for this long without restarting the stage's time. No traffic is
 * missed, because the agent's next response includes the requests of the gap.
 */
const SILENCE_MS = 10_000
/**
 * The change is withdrawn if a gateway is stuck for this long. A shorter time proves nothing: nginx
 * may be restarting, or the reported problem may come from an earlier attempt to load the rules.
 */
const STUCK_MS = 10_000
/**
 * The change is withdrawn when the probes have failed this many times. A single request may fail by
 * chance.
 */
const FAILED_PROBES_MAX = 3
/**
 * A suspected regression extends a stage by this time. If the suspicion lasts longer, the stage
 * waits for a person.
 */
const SUSPICION_MS = 60_000
/** After this time, a stage tells whether its TCP and UDP sites will have enough sessions. */
const SESSIONS_FORECAST_MS = 5_000
const NO_REGRESSION = 'no harm so far'
const NO_SESSIONS = 'no session has ended yet'
const TEST_BY_HAND =
  'A TCP or UDP session counts only when it ends. Test the change with your own client, on a gateway that has it'

export class StageJudge {
  /** Compares the totals of each site and pool at the gateways with and without the change. */
  readonly comparison: TrafficComparison
  /** Makes the same comparison for single host names and paths. */
  readonly paths: PathComparison
  readonly #settings: StageSettings
  /** The change is withdrawn if a gateway still does not run it after this time. */
  #deadline: number
  /** When all gateways were last seen to run the change. */
  #allRunningAt = Number.NEGATIVE_INFINITY
  /** When the stage's time began to count. Null while that time is not running. */
  #runningSince: number | null = null
  #stuckSince: number | null = null
  #failedProbes = 0
  #watchedMs = 0
  /** The reason for the last verdict, which `rollout show` prints. */
  #note = 'the gateways are applying the change'
  /** Why the stage's time was last restarted, or null if it never was. */
  #restartReason: string | null

  constructor(
    settings: StageSettings,
    comparison: TrafficComparison,
    paths: PathComparison,
    now: number,
  ) {
    this.#settings = settings
    this.comparison = comparison
    this.paths = paths
    this.#deadline = now + LOAD_MS
    this.#restartReason = settings.isTakenOver ? 'a new leader has taken over' : null
  }

  get progress(): Progress {
    const watchedSeconds = Math.floor(this.#watchedMs / 1000)
    const suspicion = this.#note === NO_REGRESSION ? this.comparison.suspectedRegression() : null
    const currentNote = suspicion ? `possible harm: ${suspicion.text}` : this.#note
    const isExplained = this.#restartReason === null || this.#restartReason === currentNote
    const note =
      currentNote + (isExplained ? '' : ` (the stage has restarted: ${this.#restartReason})`)
    return { watchedSeconds, note, ...this.comparison.figures() }
  }

  async judge(state: StageState, now: number): Promise<Verdict> {
    const verdict = await this.#verdict(state, now)
    this.#note = verdict.why
    return verdict
  }

  async #verdict(state: StageState, now: number): Promise<Verdict> {
    const { conditions, names: nameFailure, probe } = state
    const notRunning = [...conditions].flatMap(([gateway, condition]) =>
      condition.kind === 'running' ? [] : { ...condition, why: `${gateway}: ${condition.why}` },
    )

    // Withdraw the change if a gateway has failed or has been stuck for too long, or if the traffic
    // shows a regression. `textWithRemedy` adds the `--stage-expect` option that would let the
    // change pass.
    const stuck = notRunning.find(({ kind }) => kind === 'stuck')
    this.#stuckSince = stuck ? (this.#stuckSince ?? now) : null
    const isStuckTooLong = now - (this.#stuckSince ?? now) >= STUCK_MS
    const failed = isStuckTooLong ? stuck : notRunning.find(({ kind }) => kind === 'failed')
    if (failed) return { kind: 'withdraw', why: failed.why }
    const regression = this.#regression(state)
    if (regression !== null) return { kind: 'withdraw', why: textWithRemedy(regression) }

    // Wait while a gateway does not run the change. `isSilent` means that its agent does not
    // respond.
    const isBriefSilence =
      notRunning.every(({ isSilent }) => isSilent) && now - this.#allRunningAt <= SILENCE_MS
    if (notRunning[0] && isBriefSilence) return { kind: 'watch', why: notRunning[0].why }
    if (notRunning[0]) return this.#resetOrWithdraw(notRunning[0].why, now > this.#deadline)
    this.#allRunningAt = now
    this.#deadline = now + ABSENCE_MS

    const failure = await probe()
    if (failure !== null)
      return this.#resetOrWithdraw(failure, ++this.#failedProbes >= FAILED_PROBES_MAX)

    this.#runningSince ??= now
    // A gateway's report may be some seconds old, and nginx may have died since. So the watched
    // time counts only up to the oldest report.
    const ages = [...conditions.values()].map(condition =>
      condition.kind === 'running' ? condition.ageMs : 0,
    )
    const watchedMs = now - Math.max(0, ...ages) - this.#runningSince
    this.#watchedMs = Math.max(0, watchedMs)
    const overtimeMs = watchedMs - 1000 * this.#settings.seconds
    return overtimeMs < 0 ? this.#interimVerdict() : this.#conclude(overtimeMs, nameFailure)
  }

  /** Nobody should wait for a verdict that cannot come, as for a database whose connections stay open. */
  #interimVerdict(): Verdict {
    const { needs, seconds, hasProbes, passesWithoutTraffic } = this.#settings
    const { comparison } = this
    const streams = needs.filter(subjects => comparison.hasSessions(subjects))
    const isDue = this.#watchedMs >= SESSIONS_FORECAST_MS && !hasProbes && !passesWithoutTraffic
    const quiet = (isDue ? streams : []).find(
      subjects =>
        comparison.likelyRate(subjects, this.#watchedMs / 1000) * seconds < REQUESTS_MIN / 2,
    )
    if (quiet && comparison.suspectedRegression() === null) {
      const why = `the stage cannot judge ${quiet[0]}, which is too quiet for ${REQUESTS_MIN} sessions in ${seconds} s`
      return { kind: 'hold', why: `${why}. ${TEST_BY_HAND}` }
    }
    const isBlind = streams.length > 0 && comparison.figures().changed.requests === 0
    return { kind: 'watch', why: isBlind ? NO_SESSIONS : NO_REGRESSION }
  }

  #regression({ names: nameFailure, brokenRedirect, withStatus }: StageState): Regression | null {
    // The failure of a host name is certain once several probes in a row have failed.
    if (nameFailure?.isCertain) return nameFailure
    const found = brokenRedirect ?? this.comparison.regression() ?? this.paths.regression()
    return found && (withStatus?.(found) ?? found)
  }

  /** Resets the stage's time. With `isFinal`, the change is withdrawn. */
  #resetOrWithdraw(why: string, isFinal: boolean): Verdict {
    if (this.#runningSince !== null) this.#restartReason = why
    this.#runningSince = null
    this.#watchedMs = 0
    return { kind: isFinal ? 'withdraw' : 'watch', why }
  }

  /** Returns the verdict on a stage whose time ran out `overtimeMs` ago. */
  #conclude(overtimeMs: number, nameFailure: StageState['names']): Verdict {
    const { needs, hasProbes, passesWithoutTraffic } = this.#settings
    const suspected = nameFailure ?? this.comparison.suspectedRegression()
    if (suspected !== null && overtimeMs >= SUSPICION_MS)
      return { kind: 'hold', why: `possible harm: ${textWithRemedy(suspected)}` }
    // A single path may never get enough requests for a verdict. So a suspicion about a path only
    // extends the stage, and never makes the rollout wait for a person.
    const suspicion =
      overtimeMs < SUSPICION_MS ? (suspected ?? this.paths.suspectedRegression()) : null
    if (suspicion !== null) return { kind: 'watch', why: `possible harm: ${suspicion.text}` }

    const missingTraffic = this.comparison.missingTraffic(needs, this.#watchedMs / 1000)
    if (missingTraffic === null) return { kind: 'pass', why: '' }
    const lacksSessions = needs.some(
      subjects =>
        this.comparison.hasSessions(subjects) &&
        this.comparison.missingTraffic([subjects], this.#watchedMs / 1000) !== null,
    )
    const why = `too ${lacksSessions ? 'few sessions' : 'little traffic'} to judge: ${missingTraffic}`
    if (hasProbes) return { kind: 'pass', why: `${why}; the probes have passed` }
    if (passesWithoutTraffic) return { kind: 'pass', why }
    return { kind: 'hold', why: lacksSessions ? `${why}. ${TEST_BY_HAND}` : why }
  }
}
