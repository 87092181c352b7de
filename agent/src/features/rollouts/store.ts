/** The records of rollouts. Each change of one compares and sets it, in the transaction that moves its rules. */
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
  /** of the token that has started it */
  readonly accessor: string | null
  /** What must have traffic: see `Comparison.lack`. */
  readonly needs: readonly (readonly string[])[]
  readonly needsReload: boolean
  /** the gateway that its author has chosen */
  readonly first?: string | undefined
  /** How often edges of a stage have gone silent, and were replaced. */
  readonly replacements?: number
  /** id of its trial push */
  readonly trial?: string
  /** Present until the history has its withdrawal. */
  readonly unlogged?: Origin | undefined
  /** Of this and all earlier rollouts, how many the leader has withdrawn. */
  readonly withdrawals: number
}

export interface StoredRollout extends RolloutRecord {
  /** of its last change; 0: it is new */
  readonly index: number
}

/** Older ones go once they have ended. */
const KEPT = 10

const ROLLOUTS = new Records<RolloutRecord>('rollouts/each/')
export const DEFAULT = new Records<StagingDefault>('rollouts/default')

/** The newest first. */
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
