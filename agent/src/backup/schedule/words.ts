/**
 * Formats the output of `raft-nginx backups status`, `set` and `now`.
 *
 * A schedule's `place` is the destination of the backups, and `series` is this cluster's folder
 * there. `last` is the newest full backup. To ship the Raft log is to upload its new entries
 * between two full backups.
 */
import { formatTable } from '../../cli/context.ts'
import { durationText } from '../../lib/pure/duration.ts'
import { storageLocationText } from '../storage/storage.ts'
import type { BackupsStatus, Schedule } from './api-types.ts'
import { timeText } from './problems.ts'

export const NO_SCHEDULE = 'no backups are scheduled: see "raft-nginx backups set --help"'

export function scheduleText({ everyMs, keepMs }: Pick<Schedule, 'everyMs' | 'keepMs'>): string {
  return `a full backup every ${durationText(everyMs)} and the log in between, kept for ${durationText(keepMs)}`
}

/** Returns the line that confirms the newest full backup. */
export function backupStoredText({ schedule, last }: BackupsStatus): string {
  if (schedule === null || last === null) return NO_SCHEDULE
  return `stored and verified ${storageLocationText(schedule.place, last.path)} (${last.bytes} bytes)`
}

export function statusText(status: BackupsStatus): string {
  const { schedule, series, last, nowMs, isBusy, node, problems } = status
  if (schedule === null) return NO_SCHEDULE
  const { place, everyMs, recipient, isLocal } = schedule
  const next = last === null ? 'as soon as possible' : timeText(last.timeMs + everyMs)
  const table = formatTable([
    [
      'destination',
      storageLocationText(place, series ?? '') +
        (place.kind === 's3' ? ` at ${place.endpoint}` : ''),
    ],
    ['schedule', scheduleText(schedule)],
    ['public key', recipient],
    ['made by', `${node}, the leader`],
    [
      'last full',
      last === null
        ? 'none'
        : `${timeText(last.timeMs)}, ${durationText(nowMs - last.timeMs)} ago, ${last.bytes} bytes, verified`,
    ],
    ['next full', isBusy ? 'under way' : next],
    ['log', logText(status)],
  ])
  return [
    table,
    ...(isLocal
      ? ['WARNING: the directory is on the hosts themselves, and is lost with them']
      : []),
    ...problems.flatMap(({ risk, remedy }) => [`problem: ${risk}`, `  ${remedy}`]),
  ].join('\n')
}

/** Says how far the Raft log is uploaded, and how long changes have waited for their upload. */
function logText({ shippedIndex, unshippedMs }: BackupsStatus): string {
  if (shippedIndex === null) return 'this leader has not shipped any yet'
  const rest =
    unshippedMs === 0
      ? 'no change waits'
      : `changes of the last ${durationText(unshippedMs)} wait for upload`
  return `shipped up to entry ${shippedIndex}; ${rest}`
}
