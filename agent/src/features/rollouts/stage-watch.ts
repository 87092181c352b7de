/** One leader's watch over one stage. A new leader begins anew. Pure; times are monotonic ms. */
import type { Progress } from '../../model/rollouts/api-types.ts'
import type { Condition } from '../../model/rollouts/trials.ts'
import type { Comparison } from './comparison.ts'
import { type Finding, withRemedy } from './finding.ts'
import type { NameVerdict } from './name-verdict.ts'
import type { PathComparison } from './path-comparison.ts'

export interface Look {
  /** of the changed gateways, by name */
  readonly conditions: ReadonlyMap<string, Condition>
  /** What their probes of their own nginx have found. */
  readonly names?: NameVerdict | null
  /** A page to which the change redirects visitors fails. */
  readonly brokenRedirect?: Finding | null
  /** Adds the status that visitors have got to a finding. */
  withStatus?(finding: Finding): Finding
  /** Sends the probes. @returns why one has failed, or null */
  probe(): Promise<string | null>
}

export interface Terms {
  readonly seconds: number
  readonly hasProbes: boolean
  /** See `Comparison.lack`. */
  readonly needs: readonly (readonly string[])[]
  /** Whether too little traffic only gets a remark. */
  readonly passesInSilence: boolean
}

export interface Verdict {
  /** hold: the time is over, and it needs more traffic or a person */
  readonly kind: 'watch' | 'hold' | 'pass' | 'withdraw'
  readonly why: string
}

/** Time for nginx to test and load the configuration. */
const LOAD_MS = 90_000
/** An agent may be down this long, for example to restart. */
const ABSENCE_MS = 30_000
/** A busy agent may miss questions for so long. Its next response has the traffic of that time, so the stage goes on. */
const LAPSE_MS = 10_000
/** nginx may be restarting, and a problem may be that of an earlier attempt. */
const STUCK_MS = 10_000
/** A single request may fail by chance. */
const FAILED_PROBES_MAX = 3
/** For so long after its time a doubt keeps a stage running; then it waits for a person. */
const DOUBT_MS = 60_000

export class StageWatch {
  readonly comparison: Comparison
  readonly paths: PathComparison
  readonly #terms: Terms
  #deadline: number
  #readyAt = Number.NEGATIVE_INFINITY
  #runningSince: number | null = null
  #stuckSince: number | null = null
  #failedProbes = 0
  #watchedMs = 0
  #note = 'the gateways are applying the change'

  constructor(terms: Terms, comparison: Comparison, paths: PathComparison, now: number) {
    this.#terms = terms
    this.comparison = comparison
    this.paths = paths
    this.#deadline = now + LOAD_MS
  }

  get progress(): Progress {
    const watchedSeconds = Math.floor(this.#watchedMs / 1000)
    return { watchedSeconds, note: this.#note, ...this.comparison.figures() }
  }

  async judge(look: Look, now: number): Promise<Verdict> {
    const verdict = await this.#verdict(look, now)
    this.#note = verdict.why
    return verdict
  }

  async #verdict(look: Look, now: number): Promise<Verdict> {
    const { conditions, names, probe } = look
    const unready = [...conditions].flatMap(([gateway, condition]) =>
      condition.kind === 'running' ? [] : { ...condition, why: `${gateway}: ${condition.why}` },
    )
    const stuck = unready.find(({ kind }) => kind === 'stuck')
    this.#stuckSince = stuck ? (this.#stuckSince ?? now) : null
    const isOverdue = now - (this.#stuckSince ?? now) >= STUCK_MS
    const failed = isOverdue ? stuck : unready.find(({ kind }) => kind === 'failed')
    if (failed) return { kind: 'withdraw', why: failed.why }
    const harm = this.#harm(look)
    if (harm !== null) return { kind: 'withdraw', why: withRemedy(harm) }
    const isLapse = unready.every(({ isSilent }) => isSilent) && now - this.#readyAt <= LAPSE_MS
    if (unready[0] && isLapse) return { kind: 'watch', why: unready[0].why }
    if (unready[0]) return this.#interrupt(unready[0].why, now > this.#deadline)
    this.#readyAt = now
    this.#deadline = now + ABSENCE_MS
    const failure = await probe()
    if (failure !== null) return this.#interrupt(failure, ++this.#failedProbes >= FAILED_PROBES_MAX)
    this.#runningSince ??= now
    // What the gateways have told must be from after the period, or nginx may have died within it.
    const ages = [...conditions.values()].map(each => (each.kind === 'running' ? each.ageMs : 0))
    const watchedMs = now - Math.max(0, ...ages) - this.#runningSince
    this.#watchedMs = Math.max(0, watchedMs)
    const overMs = watchedMs - 1000 * this.#terms.seconds
    return overMs < 0 ? { kind: 'watch', why: 'no harm so far' } : this.#conclude(overMs, names)
  }

  #harm({ names, brokenRedirect, withStatus }: Look): Finding | null {
    if (names?.isCertain) return names
    const found = brokenRedirect ?? this.comparison.harm() ?? this.paths.harm()
    return found && (withStatus?.(found) ?? found)
  }

  #interrupt(why: string, isFinal: boolean): Verdict {
    this.#runningSince = null
    this.#watchedMs = 0
    return { kind: isFinal ? 'withdraw' : 'watch', why }
  }

  #conclude(overMs: number, names: Look['names']): Verdict {
    const { needs, hasProbes, passesInSilence } = this.#terms
    const doubt = names ?? this.comparison.doubt()
    if (doubt !== null && overMs >= DOUBT_MS)
      return { kind: 'hold', why: `possible harm: ${withRemedy(doubt)}` }
    // A path may never get enough requests for a verdict, so it does not make the rollout wait.
    const suspicion = overMs < DOUBT_MS ? (doubt ?? this.paths.suspicion()) : null
    if (suspicion !== null) return { kind: 'watch', why: `possible harm: ${suspicion.text}` }
    const lack = this.comparison.lack(needs, this.#watchedMs / 1000)
    if (lack === null) return { kind: 'pass', why: '' }
    const why = `too little traffic to judge: ${lack}`
    if (hasProbes) return { kind: 'pass', why: `${why}; the probes have passed` }
    return { kind: passesInSilence ? 'pass' : 'hold', why }
  }
}
