/**
 * The job on the leader that moves rollouts forward. Once a second it checks each rollout that is
 * under way, and then starts its next stage, makes it wait for a person, stores its change for all
 * gateways, or withdraws the change. rollouts.ts starts the job and has the overview.
 *
 * A rollout carries either staged rules (`of: 'rules'`) or a trial push of config sync
 * (`of: 'files'`), which tries new nginx files on one gateway first. `book` is the rule book, and
 * `book.staged` has the staged rules. A "watch" (observer.ts) follows the traffic of one stage, and
 * `moves` (moves.ts) writes each transition to the Raft log: `startStage`, `setWaiting`, `complete`
 * (which stores the change) and `withdraw`.
 */

import { setTimeout as pause } from 'node:timers/promises'
import { namesText } from '../../lib/pure/format.ts'
import { restoredIndex } from '../../platform/restored.ts'
import type { Impact, Replay } from '../explain/feature.ts'
import { isUnderWay, type Progress } from '../model/stages/api-types.ts'
import type { Trial } from '../model/stages/trials.ts'
import { SITE } from '../site/feature.ts'
import { forecastImpacts, intentOf, NO_INTENT, unexpectedRefusals } from './forecast.ts'
import type { Initiator, Moves, RolloutServices } from './moves.ts'
import type { ConditionCheck, Observer, TrafficWatch } from './observer.ts'
import { conditionOf } from './sample.ts'
import { streamSubjectsOf } from './sessions.ts'
import { audiencesOf, chooseFirstStageGateways, stageSizes } from './stages.ts'
import type { StoredRollout } from './store.ts'

export interface DriverOptions extends RolloutServices {
  readonly replay: Replay | null
  readonly moves: Moves
  readonly observer: Observer
  /** Returns the rollouts and the trial push, as this member has applied them. */
  read(): Promise<{ readonly all: readonly StoredRollout[]; readonly trial: Trial | null }>
}

const STEP_MS = 1_000
/**
 * If no gateway is found for the first stage in this time, the rollout gets the state `waiting`.
 */
const FIRST_STAGE_SEARCH_MS = 10_000
/**
 * A rollout replaces edges that stop responding at most this many times. If edges stop responding
 * once more, the change may be the cause, so the change is withdrawn.
 */
const REPLACEMENTS_MAX = 2
/**
 * The last stage has at most this many gateways, because the rollout's record lists them by name.
 * The remaining gateways get the change when the rollout completes.
 */
const LAST_STAGE_MAX = 1_000

export class Driver {
  readonly #options: DriverOptions
  /** The watch of each rollout's current stage, by the rollout's id. */
  readonly #watches = new Map<number, { readonly stage: number; readonly watch: TrafficWatch }>()
  /** The rollouts as they were when this leader began to drive them. */
  #inheritedRollouts: readonly StoredRollout[] = []
  /** Caches the predicted effects of the staged rules on recent requests (forecast.ts). */
  #forecast: { readonly id: number; readonly impacts: readonly Impact[] } | null = null

  constructor(options: DriverOptions) {
    this.#options = options
  }

  progressOf({ id, stage }: StoredRollout): Progress | null {
    const existing = this.#watches.get(id)
    // `watch.stage` is the object that judges the stage, whereas `stage` is the stage's number.
    return existing?.stage === stage ? existing.watch.stage.progress : null
  }

  /**
   * Whether a rollout or a trial push is under way, or a withdrawal is still missing from the
   * change history (`unlogged`).
   */
  async hasWork(): Promise<boolean> {
    const { all: rollouts, trial } = await this.#options.read()
    return (
      trial?.state === 'running' ||
      rollouts.some(rollout => isUnderWay(rollout) || rollout.unlogged)
    )
  }

  async run(signal: AbortSignal): Promise<void> {
    this.#inheritedRollouts = (await this.#options.read()).all
    try {
      while (!signal.aborted && (await this.hasWork())) {
        const nextTick = pause(STEP_MS, null, { signal, ref: false }).catch(() => {})
        if (!(await this.#checkAll())) await nextTick
      }
    } finally {
      this.#watches.clear()
    }
  }

  /**
   * Starts the next stage, or stores the change after the last one. A trial push skips the last
   * stage, and so does a rollout that a person promotes.
   * @param by the person who promotes the rollout, or null for the leader
   * @returns whether the rollout's record was updated
   */
  async advance(rollout: StoredRollout, remark: string, by: Initiator): Promise<boolean> {
    const { moves, observer } = this.#options
    // `stage` counts from 1. `stages` has the number of gateways in each stage, such as
    // `[1, 5, 50]`.
    const { stage, stages, gateways } = rollout
    const isNextLast = stage + 1 === stages.length
    if (stage >= stages.length || (isNextLast && (by !== null || rollout.of === 'files')))
      return moves.complete(rollout, remark, by)

    const others = this.#affectedGateways(rollout).filter(node => !gateways.includes(node))
    // `serving` has the gateways that can take part in a stage, the best suited first.
    const { serving } = await observer.rank(rollout, others)
    if (isNextLast && serving.length === 0) return moves.complete(rollout, remark, by)
    const size = isNextLast ? LAST_STAGE_MAX : stages[stage]
    const nextGateways = [...gateways, ...serving].slice(0, size)
    return moves.startStage(rollout, { gateways: nextGateways, stages, stage: stage + 1 })
  }

  /**
   * Checks all rollouts once. Returns whether a rollout's record was updated. In that case, `run`
   * checks again without a pause.
   */
  async #checkAll(): Promise<boolean> {
    const { book, moves, read } = this.#options
    const { all: rollouts, trial } = await read()
    // The book is read last, so that `book.staged` has the change of a rollout that has just begun.
    await book.current()
    // If a trial push has just begun and has no rollout yet, create one for it.
    if (trial?.state === 'running' && !rollouts.some(rollout => rollout.trial === trial.id))
      return moves.adoptTrial(trial, rollouts)

    const updates = rollouts.map(rollout => {
      if (isUnderWay(rollout)) return this.#checkRollout(rollout, rollouts, trial)
      this.#watches.delete(rollout.id)
      return rollout.unlogged ? moves.logWithdrawal(rollout, rollout.unlogged) : false
    })
    return (await Promise.all(updates)).includes(true)
  }

  /** Checks one rollout that is under way. Returns whether its record was updated. */
  async #checkRollout(
    rollout: StoredRollout,
    rollouts: readonly StoredRollout[],
    trial: Trial | null,
  ): Promise<boolean> {
    const { node, moves, clock } = this.#options
    // If the trial push is over, its rollout ends too.
    if (rollout.of === 'files' && (trial?.id !== rollout.trial || trial?.state !== 'running'))
      return moves.closeTrial(rollout)
    // If the rollout's record is older than the last restore from a backup, the record was part of
    // that backup.
    if (rollout.index < restoredIndex(node.status()))
      return moves.withdraw(rollout, 'the cluster was restored from a backup', null)
    if (rollout.gateways.length === 0) return this.#startFirstStage(rollout)

    // The traffic of a gateway that has left the group says nothing about the change.
    const affected = this.#affectedGateways(rollout)
    if (!rollout.gateways.some(gateway => affected.includes(gateway)))
      return moves.withdraw(rollout, 'its gateways have left the group or the cluster', null)

    const watch = await this.#getOrStartWatch(rollout, rollouts)
    const { kind, why } = await watch.step(clock.now())
    if (kind === 'withdraw') return moves.withdraw(rollout, why, null)
    // `overdue` has the edges of the stage that have been absent for too long.
    if (watch.overdue.length > 0) return this.#replaceEdges(rollout, watch.overdue)
    if (kind === 'pass') return this.advance(rollout, why, null)
    return kind === 'hold' && rollout.state === 'running' && moves.setWaiting(rollout, why)
  }

  /**
   * Withdraws the change if it would refuse recent requests and `--stage-expect` does not allow
   * that. Otherwise it chooses the gateways of the first stage. Both steps take time. They run
   * here, and not during the write that stages the change, so that they do not delay other writes,
   * such as a ban.
   */
  async #startFirstStage(rollout: StoredRollout): Promise<boolean> {
    const { book, moves, observer, clock } = this.#options
    const impacts = await this.#cachedForecast(rollout)
    const refusal = unexpectedRefusals(impacts, rollout.expect, book.staged)
    if (refusal !== null) return moves.withdraw(rollout, refusal, null)

    // `unfit` says why the other gateways cannot take part, and `gateways` counts all affected
    // gateways.
    const affected = this.#affectedGateways(rollout)
    const { serving, unfit, gateways } = await observer.rank(rollout, affected)
    const first = await this.#firstStageGateways(rollout, serving)
    const stages = stageSizes(gateways, first.length)
    if (first.length > 0) return moves.startStage(rollout, { gateways: first, stages, stage: 1 })

    const isEarly = clock.clusterMs() < rollout.startedAt + FIRST_STAGE_SEARCH_MS
    if (rollout.state === 'waiting' || isEarly) return false
    const causes = unfit.slice(0, 3).join('; ') || 'its group is empty'
    return moves.setWaiting(rollout, `no gateway can take the first stage (${causes})`)
  }

  /**
   * Returns the "impacts" of the staged rules: the groups of recent requests that they would
   * affect.
   */
  async #cachedForecast({ id, of }: StoredRollout): Promise<readonly Impact[]> {
    const { book, replay } = this.#options
    if (of !== 'rules' || replay === null) return []
    if (this.#forecast?.id !== id)
      this.#forecast = { id, impacts: await forecastImpacts(replay, book.staged) }
    return this.#forecast.impacts
  }

  async #firstStageGateways(rollout: StoredRollout, serving: readonly string[]): Promise<string[]> {
    const { book, gatewaysIn } = this.#options
    if (serving.length === 0) return []
    // An audience is the set of gateways that one part of the change affects. The first stage needs
    // a gateway from each audience. `rollout.first` is the gateway of `--stage-first`.
    const audiences = await audiencesOf(book.staged, gatewaysIn(null))
    return chooseFirstStageGateways(serving, audiences, rollout.first)
  }

  /**
   * Restarts the stage with other gateways in place of the absent edges. If there are no other
   * gateways, nothing is written, and the stage's watch later withdraws the change after a timeout.
   */
  async #replaceEdges(rollout: StoredRollout, absentEdges: readonly string[]): Promise<boolean> {
    const { moves, observer } = this.#options
    const { id, stage, stages, replacements = 0 } = rollout
    if (replacements >= REPLACEMENTS_MAX) {
      const why = `edges stopped responding ${replacements + 1} times after they got the change, most recently ${namesText(absentEdges)}`
      return moves.withdraw(rollout, why, null)
    }

    const others = this.#affectedGateways(rollout).filter(node => !rollout.gateways.includes(node))
    const kept = rollout.gateways.filter(node => !absentEdges.includes(node))
    const candidates = [...kept, ...(await observer.rank(rollout, others)).serving]
    const gateways =
      stage === 1
        ? await this.#firstStageGateways(rollout, candidates)
        : candidates.slice(0, stages[stage - 1])
    if (gateways.length === 0) return false
    this.#watches.delete(id)
    return moves.startStage(rollout, { gateways, stages, stage, replacements: replacements + 1 })
  }

  /** Returns the watch of the rollout's current stage, and starts one if there is none. */
  async #getOrStartWatch(
    rollout: StoredRollout,
    rollouts: readonly StoredRollout[],
  ): Promise<TrafficWatch> {
    const { id, stage } = rollout
    const existing = this.#watches.get(id)
    if (existing?.stage === stage) return existing.watch

    const inRollouts = rollouts.filter(isUnderWay).flatMap(({ gateways }) => gateways)
    const others = this.#affectedGateways(rollout).filter(node => !inRollouts.includes(node))

    // A gateway runs the change once it has applied the log index of the staged rules. The
    // rollout's record usually has the same index, but the record's index grows when the rollout is
    // set to `waiting`.
    const index = Math.min(rollout.index, this.#options.book.staged.current?.index ?? Infinity)
    const conditionOf = this.#conditionCheckOf(rollout, index)

    const { book, observer } = this.#options
    // The intent lists the differences in traffic that the change is obviously meant to cause.
    const intent = rollout.of === 'rules' ? intentOf(book.staged) : NO_INTENT
    const impacts = await this.#cachedForecast(rollout)
    const isTakenOver = this.#inheritedRollouts.some(
      other => other.id === id && other.stage === stage && other.gateways.length > 0,
    )

    const streams = streamSubjectsOf(book.staged, book.all(SITE))
    const watchSettings = { index, conditionOf, intent, impacts, streams, isTakenOver }
    const watch = await observer.watch(rollout, others, rollouts, watchSettings)
    this.#watches.set(id, { stage, watch })
    return watch
  }

  /**
   * Returns the function that tells whether a gateway runs the change. That function reads the
   * gateway's "sample", in which the gateway reports its state and traffic.
   */
  #conditionCheckOf(rollout: StoredRollout, index: number): ConditionCheck {
    const { trials } = this.#options
    if (rollout.of === 'files' && trials) return node => trials.conditionOf(node)
    return (_, sample, knownFaults) =>
      // A string in place of a sample says why the gateway has not responded.
      typeof sample === 'string'
        ? { kind: 'loading', why: sample, isSilent: true }
        : conditionOf(sample, { ...rollout, index }, knownFaults)
  }

  /** Returns the members and edges to which the change applies. */
  #affectedGateways({ of }: StoredRollout): string[] {
    const { book, gatewaysIn } = this.#options
    return gatewaysIn(of === 'rules' ? (book.staged.current?.group ?? null) : null)
  }
}
