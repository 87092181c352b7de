/** Runs the guards for one request, and decides which of their findings refuse it. */
import type { Work } from '../../lib/work.ts'
import type { Finding, GuardRequest, Severity } from '../../model/rules/guards.ts'
import type { Clock } from '../../os/clock.ts'
import { finishInTurns } from '../../os/turns.ts'
import type { ChangePlan } from '../plan/change-plan.ts'
import { splitName } from '../plan/validation.ts'
import {
  type Guard,
  type GuardContext,
  type Observation,
  type RuleDiff,
  subjectOf,
} from './guard.ts'

/** The time limit of a guard that does I/O. It is shorter than a command's default timeout. */
export const SLOW_GUARD_MS = 9_000
/** The maximum number of findings that are returned for each reason. */
const FINDINGS_MAX = 20

export interface GuardSelection extends GuardRequest {
  /** Only the reasons in `severities` are checked. */
  readonly isExclusive?: boolean
}

export interface GuardRunOptions {
  readonly guards: readonly Guard[]
  readonly request: GuardSelection
  readonly clock: Pick<Clock, 'after'>
  isStrict(): Promise<boolean>
  gateways(): readonly string[]
}

interface SlowCheck {
  /** A fingerprint of the stored rules that the check was started with. */
  readonly basis: string
  readonly result: Promise<Observation[]>
  /** The result, or null while the check runs. */
  found: Observation[] | null
}

export class GuardRun {
  readonly #options: GuardRunOptions
  readonly #guards: readonly Guard[]
  readonly #slowChecks = new Map<Guard, SlowCheck>()

  constructor(options: GuardRunOptions) {
    this.#options = options
    this.#guards = options.guards.filter(guard => this.#reasonsOf(guard).length > 0)
  }

  /**
   * Runs the guards without waiting for their I/O. Returns null if a slow guard is still running:
   * await `settled`, then call this again with a new plan.
   */
  async check(plan: ChangePlan): Promise<Finding[] | null> {
    const concerned = await finishInTurns(changesByGuard(this.#guards, plan))
    const findings: Finding[] = []
    let isComplete = true
    for (const [guard, changes] of concerned) {
      const found = changes.length > 0 ? await this.#observe(guard, changes, plan) : []
      if (found === null) isComplete = false
      else findings.push(...(await this.#judge(guard, found)))
    }
    return isComplete ? findings : null
  }

  /** Resolves when the slow guards have ended. */
  async settled(): Promise<void> {
    for (const check of this.#slowChecks.values()) check.found = await check.result
  }

  async #observe(
    guard: Guard,
    changes: readonly RuleDiff[],
    plan: ChangePlan,
  ): Promise<Observation[] | null> {
    const earlier = this.#slowChecks.get(guard)
    if (earlier && earlier.basis === basisOf(changes)) return earlier.found
    const deadline = new AbortController()
    const found = guard.check(changes, this.#contextOf(plan, deadline.signal))
    if (Array.isArray(found)) return found
    if (!(found instanceof Promise)) return finishInTurns(found)
    const late: Observation = {
      reason: this.#reasonsOf(guard)[0] ?? '',
      subjects: changes.slice(0, FINDINGS_MAX).map(subjectOf),
      message: `the safety check of this change did not finish within ${SLOW_GUARD_MS / 1000} s`,
      override: '--force',
    }
    const result = new Promise<Observation[]>((resolve, reject) => {
      const cancel = this.#options.clock.after(SLOW_GUARD_MS, () => {
        deadline.abort()
        resolve([late])
      })
      found.then(resolve, reject).finally(cancel)
    })
    // `settled` reports the error, but may be called only after the promise has been rejected.
    result.catch(() => {})
    this.#slowChecks.set(guard, { basis: basisOf(changes), result, found: null })
    return null
  }

  #contextOf(plan: ChangePlan, signal: AbortSignal): GuardContext {
    return {
      before: (kind, id) => plan.before(kind.name, id) as never,
      after: (kind, id) => plan.after(kind.name, id) as never,
      rules: plan,
      owns: (kind, id) => plan.owns(kind, id),
      isRestoring: plan.isRestoring,
      gateways: this.#options.gateways,
      signal,
    }
  }

  async #judge(guard: Guard, found: readonly Observation[]): Promise<Finding[]> {
    const findings: Finding[] = []
    for (const reason of this.#reasonsOf(guard)) {
      const own = found.filter(each => each.reason === reason)
      const severity = this.#severityOf(guard, reason)
      const isWaived = ({ isAccepted }: Observation) => isAccepted === true && severity === 'warn'
      const fresh = own.filter(each => !isWaived(each))
      if (fresh.length > 0)
        findings.push(...findingsOf(fresh, severity, await this.#refuses(severity)))
      findings.push(...findingsOf(own.filter(isWaived), 'inform', false))
    }
    return findings
  }

  async #refuses(severity: Severity): Promise<boolean> {
    if (severity === 'warn') return this.#options.isStrict()
    if (severity === 'confirm') return this.#options.request.confirm === true
    return severity === 'refuse'
  }

  /** Returns the guard's reasons that are not switched off. */
  #reasonsOf(guard: Guard): string[] {
    return Object.keys(guard.reasons).filter(reason => this.#severityOf(guard, reason) !== 'off')
  }

  #severityOf(guard: Guard, reason: string): Severity {
    const { severities, isExclusive } = this.#options.request
    return severities?.[reason] ?? (isExclusive ? 'off' : (guard.reasons[reason] ?? 'off'))
  }
}

/** @param found observations that all have the same reason */
function findingsOf(
  found: readonly Observation[],
  severity: Severity,
  refuses: boolean,
): Finding[] {
  const findings = found.slice(0, FINDINGS_MAX).map(({ ifRefused, isAccepted, ...observation }) => {
    const message = (refuses && ifRefused) || observation.message
    return { ...observation, message, severity, refuses }
  })
  const { reason } = found[FINDINGS_MAX] ?? {}
  if (reason === undefined) return findings
  const message = `and ${found.length - FINDINGS_MAX} more`
  return [...findings, { reason, subjects: [], message, severity, refuses }]
}

function basisOf(changes: readonly RuleDiff[]): string {
  return JSON.stringify(changes.map(change => [subjectOf(change), change.before]))
}

function* changesByGuard(guards: readonly Guard[], plan: ChangePlan): Work<Map<Guard, RuleDiff[]>> {
  const concerned = new Map<Guard, RuleDiff[]>(guards.map(guard => [guard, []]))
  for (const [name, after] of plan.writes) {
    const [kind, id] = splitName(name)
    const change = { kind, id, before: plan.before(kind, id) ?? null, after }
    for (const [guard, changes] of concerned) if (guard.concerns(change)) changes.push(change)
    yield 0.1
  }
  return concerned
}
