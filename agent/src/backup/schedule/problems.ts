/**
 * Describes the problems of scheduled backups for `backups status` and a node's `/status`. Each
 * problem has a risk, which says what is wrong, and a remedy.
 *
 * A schedule's `place` is the destination of the backups. The `series` describes this cluster's
 * folder there: when it was begun, and its `last` full backup.
 */

import { timeText } from '../../lib/os/clock.ts'
import { storageLocationText } from '../storage/storage.ts'
import type { BackupsStatus, BackupTask, Schedule } from './api-types.ts'
import type { StoredSeries } from './stored.ts'

/** The last full backup is overdue after this many intervals. */
const OVERDUE_INTERVALS = 1.5

interface BackupState {
  readonly schedule: Schedule
  readonly series: StoredSeries
  /**
   * The cause of each of the leader's tasks that fails: making a full backup (`full`), uploading
   * the log (`log`), or deleting old files (`retention`). The map is empty on other members.
   */
  readonly failures: ReadonlyMap<BackupTask, string>
  readonly node: string
  readonly nowMs: number
}

/** The snapshots of an engine are faulty. That spoils each backup, with or without a schedule. */
export function engineProblem(risk: string): BackupsStatus['problems'][number] {
  const remedy =
    'Fix snapshot or restore in the engine, and restart the agents one by one. Backups, new members and the compaction of the log depend on both.'
  return { name: 'full', risk, remedy }
}

/** Returns one problem for each failing task, and one more if the last full backup is overdue. */
export function listBackupProblems(state: BackupState): BackupsStatus['problems'] {
  const { schedule, series, failures, node, nowMs } = state
  const place = storageLocationText(schedule.place)
  const risks = {
    full: `${node} cannot make or find full backups in ${place}`,
    log: `the latest changes are not backed up to ${place}, and would be lost if all hosts failed`,
    retention: `${node} cannot delete old backups in ${place}`,
  }
  const remedy =
    'Fix the storage error, or choose another destination with "raft-nginx backups set". The leader keeps trying.'
  const problems = [...failures].map(([name, why]) => ({
    name,
    risk: `${risks[name]}: ${why}`,
    remedy,
  }))

  const { last, beganMs } = series
  if (nowMs - (last?.timeMs ?? beganMs) <= OVERDUE_INTERVALS * schedule.everyMs) return problems
  const risk =
    last === null
      ? `there is no full backup in ${place} yet`
      : `the last full backup is overdue: the newest backup is from ${timeText(last.timeMs)}`
  return [
    ...problems,
    { name: 'overdue', risk, remedy: 'Run "raft-nginx backups now" to see why.' },
  ]
}
