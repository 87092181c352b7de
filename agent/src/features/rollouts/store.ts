/**
 * The records of rollouts. A record is updated by compare-and-set, in the same transaction that
 * moves its rules.
 */
import type { Operation } from '../../machine/kv/transaction.ts'
import type { Origin } from '../../model/history/api-types.ts'
import {
  isUnderWay,
  type Rollout,
  STAGE_SECONDS,
  type StagingDefault,
} from '../../model/rollouts/api-types.ts'
import { type RecordReader, Records } from '../../platform/records.ts'

export interface RolloutRecord extends Rollout {
  /** The accessor of the token that has started the rollout. */
  readonly accessor: string | null
  /** The subjects that must have traffic: see `Comparison.missingTraffic`. */
  readonly needs: readonly (readonly string[])[]
  readonly needsReload: boolean
  /** The first gateway, if the author has chosen one. */
  readonly first?: string | undefined
  /** How often edges of a stage have gone silent, and were replaced. */
  readonly replacements?: number
  /** The id of the rollout's trial push. */
  readonly trial?: string
  /** This field is present until the history has recorded the withdrawal. */
  readonly unlogged?: Origin | undefined
  /** How many of this and all earlier rollouts the leader has withdrawn. */
  readonly withdrawals: number
}

export interface StoredRollout extends RolloutRecord {
  /** The log index of the record's last change, or 0 for a new record. */
  readonly index: number
}

/** Older rollouts are deleted once they have ended. */
const KEPT = 10

const ROLLOUTS = new Records<RolloutRecord>('rollouts/each/')
export const DEFAULT = new Records<StagingDefault>('rollouts/default')

/** Returns the rollouts, the newest first. */
export async function readRollouts(node: RecordReader): Promise<StoredRollout[]> {
  const records = await ROLLOUTS.all(node)
  return records.map(each => ({ ...each.json(), index: each.index })).sort((a, b) => b.id - a.id)
}

export async function readDefault(node: RecordReader): Promise<StagingDefault> {
  return (await DEFAULT.get(node))?.json() ?? { staged: false, seconds: STAGE_SECONDS }
}

export function update(
  { index, ...record }: StoredRollout,
  changed: Partial<RolloutRecord>,
): Operation {
  return ROLLOUTS.set(`${record.id}`, { ...record, ...changed }, { ifIndex: index })
}

type Given = 'id' | 'state' | 'endedAt' | 'stage' | 'reason' | 'endedBy' | 'withdrawals'

/** Adds a rollout, and removes the oldest. */
export function addition(
  earlier: readonly StoredRollout[],
  draft: Omit<RolloutRecord, Given>,
): { readonly id: number; readonly operations: Operation[] } {
  const id = (earlier[0]?.id ?? 0) + 1
  const start = {
    id,
    state: 'running',
    endedAt: null,
    stage: 1,
    reason: '',
    endedBy: null,
  } as const
  const old = earlier.slice(KEPT - 1).filter(each => !isUnderWay(each) && !each.unlogged)
  const record = { ...draft, ...start, withdrawals: withdrawalsOf(earlier), index: 0 }
  return { id, operations: [update(record, {}), ...old.map(each => ROLLOUTS.delete(`${each.id}`))] }
}

export function withdrawalsOf(all: readonly RolloutRecord[]): number {
  return Math.max(0, ...all.map(({ withdrawals }) => withdrawals))
}

export function publicRollout(stored: StoredRollout): Rollout {
  const { accessor: _a, needs: _n, first: _f, replacements: _r, trial: _t, ...rest } = stored
  const { unlogged: _u, withdrawals: _w, index: _i, ...shown } = rest
  // A password or a query may be secret.
  const probes = shown.probes.map(text => new URL(text)).map(url => url.origin + url.pathname)
  return { ...shown, probes }
}
