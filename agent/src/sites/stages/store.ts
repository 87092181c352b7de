/**
 * Reads and writes the records of rollouts, and the cluster's default for staging, in hidden keys
 * of the store. The functions that write only return operations. The caller commits these
 * operations in the same transaction that changes the staged rules, so a rollout and its rules
 * never disagree.
 */

import { type RecordReader, Records } from '../../platform/records.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import type { Origin } from '../../types/changes.ts'
import {
  isUnderWay,
  type Rollout,
  STAGE_SECONDS,
  type StagingDefault,
} from '../model/stages/api-types.ts'

/** A rollout as it is stored: the fields of the API, and those that only the agents need. */
export interface RolloutRecord extends Rollout {
  /** The public id of the token that has started the rollout. */
  readonly accessor: string | null
  /**
   * Lists of sites and pools, such as `[['site shop.example']]`. Each list must get enough requests
   * in total before a stage passes.
   */
  readonly needs: readonly (readonly string[])[]
  /** Whether the change is active only after nginx has been reloaded. */
  readonly needsReload: boolean
  /** The first gateway, if the author has chosen one. */
  readonly first?: string | undefined
  /** How often edges of a stage have stopped responding, and were replaced by other gateways. */
  readonly replacements?: number
  /**
   * Set if the rollout carries no rules, but a "trial push": new nginx files that the config sync
   * feature tries on one gateway first. The value is the id of that trial push.
   */
  readonly trial?: string
  /**
   * Set while a withdrawal still needs its entry in the change history. The value is the author of
   * the withdrawal.
   */
  readonly unlogged?: Origin | undefined
  /**
   * A running total for the metrics: how many rollouts the leader had withdrawn by itself when this
   * record was written.
   */
  readonly withdrawals: number
}

export interface StoredRollout extends RolloutRecord {
  /** The log index of the record's last change, or 0 for a new record. */
  readonly index: number
}

/** This many rollouts are kept. Older ones are deleted once they have ended. */
const ROLLOUTS_KEPT = 10

const ROLLOUTS = new Records<RolloutRecord>('rollouts/each/')
/**
 * The single record that says whether changes are staged by default, and how long a stage lasts.
 */
export const STAGING_DEFAULT_RECORD = new Records<StagingDefault>('rollouts/default')

/** Returns the rollouts, the newest first. */
export async function readRollouts(node: RecordReader): Promise<StoredRollout[]> {
  const records = await ROLLOUTS.all(node)
  return records
    .map(record => ({ ...record.json(), index: record.index }))
    .sort((a, b) => b.id - a.id)
}

export async function readDefault(node: RecordReader): Promise<StagingDefault> {
  return (
    (await STAGING_DEFAULT_RECORD.get(node))?.json() ?? { staged: false, seconds: STAGE_SECONDS }
  )
}

/**
 * Returns the operation that changes a record. The operation fails if the record has changed since
 * the caller read it.
 */
export function updateOperation(
  { index, ...record }: StoredRollout,
  changed: Partial<RolloutRecord>,
): Operation {
  return ROLLOUTS.set(`${record.id}`, { ...record, ...changed }, { ifIndex: index })
}

/** The fields that `planCreation` fills in. */
type InitialFields = 'id' | 'state' | 'endedAt' | 'stage' | 'reason' | 'endedBy' | 'withdrawals'

/**
 * Returns the id of a new rollout, and the operations that store it and delete the oldest records.
 * @param earlier the stored rollouts, the newest first
 */
export function planCreation(
  earlier: readonly StoredRollout[],
  draft: Omit<RolloutRecord, InitialFields>,
): { readonly id: number; readonly operations: Operation[] } {
  const id = (earlier[0]?.id ?? 0) + 1

  const expired = earlier
    .slice(ROLLOUTS_KEPT - 1)
    .filter(rollout => !isUnderWay(rollout) && !rollout.unlogged)
  const initial = { state: 'running', endedAt: null, stage: 1, reason: '', endedBy: null } as const
  const record = { ...draft, id, ...initial, withdrawals: withdrawalCount(earlier), index: 0 }
  const deletions = expired.map(rollout => ROLLOUTS.delete(`${rollout.id}`))
  return { id, operations: [updateOperation(record, {}), ...deletions] }
}

/** Returns how many rollouts the leader has ever withdrawn by itself. */
export function withdrawalCount(all: readonly RolloutRecord[]): number {
  return Math.max(0, ...all.map(({ withdrawals }) => withdrawals))
}

/** Returns a rollout without its internal fields, for the API. */
export function publicRollout(stored: StoredRollout): Rollout {
  const { accessor: _a, needs: _n, first: _f, replacements: _r, trial: _t, ...rest } = stored
  const { unlogged: _u, withdrawals: _w, index: _i, ...shown } = rest
  // The URL of a probe may have a secret in its password or query, so only its origin and path are
  // shown.
  const probes = shown.probes.map(text => new URL(text)).map(url => url.origin + url.pathname)
  return { ...shown, probes }
}
