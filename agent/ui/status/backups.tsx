/** The age of the last backup. */
import type { JSX } from 'preact'
import type { BackupsStatus } from '../../src/backup/schedule/api-types.ts'
import type { Condition } from '../lib/condition.ts'
import { formatBytes, formatSpan, formatTime } from '../lib/format.ts'
import { useJson } from '../lib/polling.ts'
import { Health } from '../parts/basics.tsx'

const EVERY_MS = 5_000

/** @param status null: the leader, who makes the backups, does not answer */
function conditionOf(status: BackupsStatus | null): Condition {
  if (status === null) return { tone: 'warn', text: 'Backups: no response from the leader' }
  const { schedule, last, nowMs, problems, unshippedMs, shippedIndex } = status
  if (schedule === null)
    return {
      tone: 'idle',
      text: 'No backups are scheduled',
      cause: 'See raft-nginx backups set --help',
    }
  if (last === null) return { tone: 'warn', text: 'No backup yet' }
  const facts = [
    formatTime(last.timeMs),
    formatBytes(last.bytes),
    shippedIndex !== null &&
      (unshippedMs > 0
        ? `the changes of the last ${formatSpan(unshippedMs)} are not shipped yet`
        : 'all later changes are shipped'),
    schedule.isLocal && 'on the hosts themselves, and lost with them',
  ]
  return {
    // The list of problems, above, has the cause.
    tone: problems.length > 0 || schedule.isLocal ? 'warn' : 'good',
    text: `Last backup ${formatSpan(nowMs - last.timeMs)} ago`,
    cause: facts.filter(Boolean).join(' · '),
  }
}

export function Backups(): JSX.Element | null {
  const { data, error } = useJson<BackupsStatus>('/v1/backups', EVERY_MS)
  if (data === null && error === null) return null
  return (
    <section class="card parts" aria-label="Backups">
      <Health of={conditionOf(error === null ? data : null)} />
    </section>
  )
}
