/**
 * Writes the state transitions of a rollout to the Raft log. The leader's job (driver.ts) makes
 * these transitions, and so do `rollout promote` and `rollout abort`.
 *
 *     startStage   gives the change to the gateways of a stage
 *     setWaiting   lets the rollout wait for more traffic or for a person
 *     complete     stores the change for all gateways
 *     withdraw     takes the change back
 *
 * A rollout carries either staged rules (`book.staged`) or a trial push of config sync, which tries
 * new nginx files on one gateway first. Config sync stores the state of a trial push itself.
 * `adoptTrial` and `closeTrial` copy that state to the rollout's record.
 */

import { recordChange } from '../../platform/history/record.ts'
import { commit, WriteFailed } from '../../platform/records.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import { authorText } from '../../types/change-words.ts'
import { BY_THE_CLUSTER, type Origin } from '../../types/changes.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import type { RuleWriteResult } from '../changes/rule-writer.ts'
import type { Agent } from '../feature.ts'
import type { Trial, Trials } from '../model/stages/trials.ts'
import { withdrawalText } from '../model/stages/words.ts'
import { ALL_TRAFFIC } from './comparison.ts'
import {
  planCreation,
  type RolloutRecord,
  readRollouts,
  type StoredRollout,
  updateOperation,
  withdrawalCount,
} from './store.ts'

/** What the parts of a rollout on the leader have in common. */
export interface RolloutServices extends Pick<Agent, 'node' | 'clock' | 'logger' | 'gather'> {
  readonly book: RuleBook
  readonly trials: Trials | null
  /** Returns the members and edges of a group, or all of them for null. */
  gatewaysIn(group: string | null): string[]
}

/** The person who asks for a transition, or null if the leader makes the transition by itself. */
export type Initiator = Origin | null

const REASON_CHARS_MAX = 1_000

/**
 * A "move" is one transition. Each transition is a compare-and-set. It returns false if the rollout
 * has changed since it was read, and throws `WriteFailed` if the write to the Raft log fails.
 */
export class Moves {
  readonly #options: RolloutServices

  constructor(options: RolloutServices) {
    this.#options = options
  }

  async startStage(
    rollout: StoredRollout,
    next: Pick<RolloutRecord, 'gateways' | 'stages' | 'stage' | 'replacements'>,
  ): Promise<boolean> {
    const { book, logger } = this.#options
    // The rule book commits the update of the rollout's record together with the staged rules.
    const recordUpdate = updateOperation(rollout, { ...next, state: 'running', reason: '' })
    const isWritten = succeeded(await book.staged.widen(rollout.id, next.gateways, [recordUpdate]))
    const stage = `stage ${next.stage} of ${next.stages.length}`
    if (isWritten)
      logger.info({}, `rollout ${rollout.id} is in ${stage}: ${next.gateways.join(', ')}`)
    return isWritten
  }

  async setWaiting(rollout: StoredRollout, why: string): Promise<boolean> {
    const { node, logger } = this.#options
    const reason = oneLine(why)
    const isWritten = await commit(node, [updateOperation(rollout, { state: 'waiting', reason })])
    if (isWritten) logger.warn({}, `rollout ${rollout.id} waits: ${reason}`)
    return isWritten
  }

  /**
   * Stores the change for all gateways. If the change has come into conflict with the stored rules,
   * the change is withdrawn instead.
   */
  async complete(rollout: StoredRollout, remark: string, by: Initiator): Promise<boolean> {
    if (rollout.trial !== undefined) return this.#finishTrial(rollout, null, remark, by)
    const recordUpdate = await this.ending(rollout, 'completed', remark, by)
    const written = await this.#options.book.staged.commit(rollout.id, [recordUpdate])
    // Only the result of a refused write has the field `why`.
    if (!('why' in written)) return succeeded(written)
    return this.withdraw(rollout, `it cannot be stored: ${written.why}`, null)
  }

  async withdraw(rollout: StoredRollout, reason: string, by: Initiator): Promise<boolean> {
    if (rollout.trial !== undefined) return this.#finishTrial(rollout, reason, '', by)
    const recordUpdate = await this.ending(rollout, 'withdrawn', reason, by)
    return succeeded(await this.#options.book.staged.drop(rollout.id, [recordUpdate]))
  }

  /** Creates the rollout for a trial push that has begun. */
  adoptTrial(trial: Trial, earlier: readonly StoredRollout[]): Promise<boolean> {
    const { operations } = planCreation(earlier, {
      of: 'files',
      trial: trial.id,
      summary: 'a trial push of config sync',
      author: oneLine(trial.author),
      // `accessor` is the id of the token that has started a rollout.
      accessor: null,
      startedAt: trial.time,
      // The traffic of all sites is watched, and only its total (`ALL_TRAFFIC`) needs enough
      // requests.
      sites: null,
      pools: [],
      needs: [[ALL_TRAFFIC]],
      needsReload: true,
      stages: [1, this.#options.gatewaysIn(null).length],
      gateways: [trial.node],
      seconds: trial.healthyForMs / 1000,
      probes: trial.probes,
      expect: [],
    })
    return commit(this.#options.node, operations)
  }

  /** Ends the rollout of a trial push that is over. */
  async closeTrial(rollout: StoredRollout, remark = '', by: Initiator = null): Promise<boolean> {
    const latestTrial = await this.#options.trials?.current()
    const trial = latestTrial?.id === rollout.trial ? latestTrial : null
    if (trial?.state === 'running') return false

    const isPromoted = trial?.state === 'promoted'
    const reason = isPromoted ? remark : (trial?.reason ?? 'config sync has ended it')
    // Work out who has ended the trial push. If `by` names no person, the initiator is normally the
    // leader (null). The initiator is `BY_ANOTHER_CHANGE` if a request has withdrawn the push
    // (`withdrawnBy` is set), or if a later push has replaced it (`trial` is null).
    const initiator = by ?? (trial && trial.withdrawnBy === undefined ? null : BY_ANOTHER_CHANGE)
    const state = isPromoted ? 'completed' : 'withdrawn'
    return commit(this.#options.node, [await this.ending(rollout, state, reason, initiator)])
  }

  /**
   * Records a withdrawal in the change history. Each agent then also reports the withdrawal in its
   * log output.
   */
  async logWithdrawal(rollout: StoredRollout, origin: Origin): Promise<boolean> {
    const draft = { origin, objects: [], summary: withdrawalText(rollout) }
    const recordUpdate = updateOperation(rollout, { unlogged: undefined })
    return (await recordChange(this.#options.node, draft, [recordUpdate])) !== null
  }

  /** Returns the operation that ends a rollout's record. */
  async ending(
    rollout: StoredRollout,
    state: 'completed' | 'withdrawn',
    reason: string,
    by: Initiator,
  ): Promise<Operation> {
    const { node, clock } = this.#options
    const endedBy = by && (by === BY_ANOTHER_CHANGE ? 'another change' : authorText(by.author))
    const common = { state, reason: oneLine(reason), endedBy, endedAt: clock.clusterMs() }
    if (state === 'completed')
      return updateOperation(rollout, { ...common, stage: Math.max(1, rollout.stages.length) })

    const withdrawals = withdrawalCount(await readRollouts(node)) + (by === null ? 1 : 0)
    // `withdrawals` counts the leader's own withdrawals, for the metrics. `unlogged` has the author
    // of a withdrawal that is not in the change history yet. When the leader's job sees that field,
    // it calls `logWithdrawal`.
    return updateOperation(rollout, { ...common, withdrawals, unlogged: by ?? BY_THE_CLUSTER })
  }

  /**
   * Ends a trial push and its rollout.
   * @param failure why the push is withdrawn, or null to send it to all gateways
   */
  async #finishTrial(
    rollout: StoredRollout,
    failure: string | null,
    remark: string,
    by: Initiator,
  ): Promise<boolean> {
    await this.#options.trials?.finish(rollout.trial ?? '', failure)
    return this.closeTrial(rollout, remark, by)
  }
}

/**
 * The author of a withdrawal that another change has caused, such as an undo. This object is a
 * marker, and is compared with `===`. The history names the real author in the entry of that other
 * change.
 */
export const BY_ANOTHER_CHANGE: Origin = { ...BY_THE_CLUSTER }

function succeeded(written: RuleWriteResult): boolean {
  if (written.kind === 'failed') throw new WriteFailed(written.outcome)
  return written.kind === 'changed'
}

/** Shortens a reason to one line. A reason may quote several lines of nginx's output. */
function oneLine(text: string): string {
  return text.replace(/\p{Cc}+/gu, ' ').slice(0, REASON_CHARS_MAX)
}
