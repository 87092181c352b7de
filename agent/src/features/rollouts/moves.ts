/** The transitions of a rollout, which the leader or a person makes. A transition fails if the rollout has changed since it was read. */

import { recordChange } from '../../changes/history/record.ts'
import type { RuleBook } from '../../changes/rule-book.ts'
import type { RuleWrite } from '../../changes/rule-writer.ts'
import type { Logger } from '../../lib/logger.ts'
import { BY_THE_CLUSTER, type Origin } from '../../model/history/api-types.ts'
import { authorText } from '../../model/history/words.ts'
import type { Trial, Trials } from '../../model/rollouts/trials.ts'
import { withdrawalText } from '../../model/rollouts/words.ts'
import type { Clock } from '../../os/clock.ts'
import { commit, type RecordNode, WriteFailed } from '../../platform/records.ts'
import { ALL } from './comparison.ts'
import {
  addition,
  type RolloutRecord,
  readRollouts,
  type StoredRollout,
  update,
  withdrawalsOf,
} from './store.ts'

export interface MovesOptions {
  readonly node: RecordNode
  readonly book: Pick<RuleBook, 'staged'>
  readonly trials: Trials | null
  readonly clock: Pick<Clock, 'wallMs'>
  readonly logger: Logger
}

/** Who makes a transition. Null stands for the leader. */
export type Person = Origin | null

const REASON_CHARS_MAX = 1_000

/** Each method returns whether it has made its step. @throws WriteFailed */
export class Moves {
  readonly #options: MovesOptions

  constructor(options: MovesOptions) {
    this.#options = options
  }

  async widen(
    rollout: StoredRollout,
    next: Pick<RolloutRecord, 'gateways' | 'stages' | 'stage' | 'replacements'>,
  ): Promise<boolean> {
    const { book, logger } = this.#options
    const own = update(rollout, { ...next, state: 'running', reason: '' })
    const isDone = succeeded(await book.staged.widen(rollout.id, next.gateways, [own]))
    const stage = `stage ${next.stage} of ${next.stages.length}`
    if (isDone) logger.info({}, `rollout ${rollout.id} is in ${stage}: ${next.gateways.join(', ')}`)
    return isDone
  }

  async hold(rollout: StoredRollout, why: string): Promise<boolean> {
    const { node, logger } = this.#options
    const reason = oneLine(why)
    const isDone = await commit(node, [update(rollout, { state: 'waiting', reason })])
    if (isDone) logger.warn({}, `rollout ${rollout.id} waits: ${reason}`)
    return isDone
  }

  /** Stores the change for all gateways. If the change no longer fits the stored rules, it is withdrawn. */
  async complete(rollout: StoredRollout, remark: string, by: Person): Promise<boolean> {
    if (rollout.trial !== undefined) return this.#finishTrial(rollout, null, remark, by)
    const own = update(rollout, await this.ending(rollout, 'completed', remark, by))
    const written = await this.#options.book.staged.commit(rollout.id, [own])
    if (!('why' in written)) return succeeded(written)
    return this.withdraw(rollout, `it cannot be stored: ${written.why}`, null)
  }

  async withdraw(rollout: StoredRollout, reason: string, by: Person): Promise<boolean> {
    if (rollout.trial !== undefined) return this.#finishTrial(rollout, reason, '', by)
    const own = update(rollout, await this.ending(rollout, 'withdrawn', reason, by))
    return succeeded(await this.#options.book.staged.drop(rollout.id, [own]))
  }

  /** Creates the rollout for a trial push that has begun. */
  adopt(trial: Trial, earlier: readonly StoredRollout[], gateways: number): Promise<boolean> {
    const { operations } = addition(earlier, {
      of: 'files',
      trial: trial.id,
      summary: 'a trial push of config sync',
      author: oneLine(trial.author),
      accessor: null,
      startedAt: trial.time,
      sites: null,
      pools: [],
      needs: [[ALL]],
      needsReload: true,
      stages: [1, gateways],
      gateways: [trial.node],
      seconds: trial.healthyForMs / 1000,
      probes: trial.probes,
      expect: [],
    })
    return commit(this.#options.node, operations)
  }

  /** Ends the rollout of a trial push that is over. */
  async close(rollout: StoredRollout, remark = '', by: Person = null): Promise<boolean> {
    const last = await this.#options.trials?.current()
    const trial = last?.id === rollout.trial ? last : null
    if (trial?.state === 'running') return false
    const isPromoted = trial?.state === 'promoted'
    const reason = isPromoted ? remark : (trial?.reason ?? 'config sync has ended it')
    const person = by ?? (trial && trial.withdrawnBy === undefined ? null : SOMEBODY)
    const ending = await this.ending(
      rollout,
      isPromoted ? 'completed' : 'withdrawn',
      reason,
      person,
    )
    return commit(this.#options.node, [update(rollout, ending)])
  }

  /** Records a withdrawal in the history, and thereby in the journals. */
  async log(rollout: StoredRollout, origin: Origin): Promise<boolean> {
    const draft = { origin, objects: [], summary: withdrawalText(rollout) }
    const own = update(rollout, { unlogged: undefined })
    return (await recordChange(this.#options.node, draft, [own])) !== null
  }

  /** Returns the fields that change in the record of a rollout when it ends. */
  async ending(
    rollout: StoredRollout,
    state: 'completed' | 'withdrawn',
    reason: string,
    by: Person,
  ): Promise<Partial<RolloutRecord>> {
    const { node, clock } = this.#options
    const endedBy = by && (by === SOMEBODY ? 'another change' : authorText(by.author))
    const common = { state, reason: oneLine(reason), endedBy, endedAt: Math.round(clock.wallMs()) }
    if (state === 'completed') return { ...common, stage: Math.max(1, rollout.stages.length) }
    const withdrawals = withdrawalsOf(await readRollouts(node)) + (by === null ? 1 : 0)
    return { ...common, withdrawals, unlogged: by ?? BY_THE_CLUSTER }
  }

  async #finishTrial(
    rollout: StoredRollout,
    failure: string | null,
    remark: string,
    by: Person,
  ): Promise<boolean> {
    await this.#options.trials?.finish(rollout.trial ?? '', failure)
    return this.close(rollout, remark, by)
  }
}

/** This origin stands for another change that has ended a rollout. That change's line in the history names its author. */
export const SOMEBODY: Origin = { ...BY_THE_CLUSTER }

function succeeded(written: RuleWrite): boolean {
  if (written.kind === 'failed') throw new WriteFailed(written.outcome)
  return written.kind === 'changed'
}

/** Shortens a reason to one line, because it may quote nginx. */
function oneLine(text: string): string {
  return text.replace(/\p{Cc}+/gu, ' ').slice(0, REASON_CHARS_MAX)
}
