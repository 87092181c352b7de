/**
 * Defines the routes below `/v1/backups`, which set, show and trigger scheduled backups, and the
 * feature's metrics. The leader serves all routes except the probe route. The leader calls that
 * route on each other voter, to let the voter test a destination. `scheduler.ts` has the overview.
 */

import { messageOf } from '../../lib/pure/error-message.ts'
import { untilStopping } from '../../platform/feature.ts'
import { cameThroughGateway } from '../../platform/http/access.ts'
import { refuse } from '../../platform/http/reply.ts'
import { FOR_ADMINS, FOR_MONITORS, route } from '../../platform/http/route.ts'
import { LedgerRefused } from '../../platform/ledger.ts'
import type { Metrics } from '../../platform/metrics.ts'
import type { Feature } from '../../server/feature.ts'
import type { BackupWriter } from '../backup-writer.ts'
import {
  BACKUPS_PATH,
  backupsStatus,
  FULL_PATH,
  fullBackups,
  nodeBackupProblems,
  PROBE_PATH,
  PROBLEM_NAMES,
  probeReply,
  probeRequest,
  SCHEDULE_PATH,
  scheduleChanged,
  scheduleRequest,
} from './api-types.ts'
import { Scheduler } from './scheduler.ts'
import { probe, removeSchedule, setSchedule } from './setup.ts'

const ON_LEADER = {
  ...FOR_ADMINS,
  name: 'backups',
  tag: 'cluster',
  // The handler runs only after the node has applied every acknowledged write.
  barrier: true,
  on: 'leader',
  reply: { description: 'The schedule, and the state of the backups.', schema: backupsStatus },
  responses: {
    409: { description: 'Refused; `detail` says why.' },
    503: { description: 'There is no leader.' },
  },
} as const

const NO_SCHEDULE = refuse(
  409,
  'BAD_CHANGE',
  'this cluster has no scheduled backups: run "raft-nginx backups set"',
)
const JOB_NOT_STARTED = refuse(
  503,
  'NOT_SERVING',
  'the leader has not taken over the scheduled backups yet. Try again',
)

/**
 * Returns the leader's backup job, or a refusal that says why there is none. Only a refusal has the
 * field `status`.
 */
function jobOrRefusal(scheduler: Scheduler) {
  scheduler.refresh()
  return scheduler.job ?? (scheduler.status().schedule === null ? NO_SCHEDULE : JOB_NOT_STARTED)
}

export const BACKUP_SCHEDULE: Feature<Scheduler, BackupWriter | null> = {
  routes: [
    route(`GET ${BACKUPS_PATH}`, {
      ...ON_LEADER,
      ...FOR_MONITORS,
      // The web page may call this route too.
      forPage: true,
      summary: 'Show the schedule, the last full backup, and how far the log is uploaded.',
      examples: [{ name: 'a new cluster', status: 200 }],
      handle: scheduler => scheduler.status(),
    }),
    route(`PUT ${SCHEDULE_PATH}`, {
      ...ON_LEADER,
      name: 'backups-schedule',
      summary:
        'Set the schedule of backups, once the voters have proved that they can use the destination.',
      body: { schema: scheduleRequest },
      reply: {
        description: 'The schedule is stored. The first backup follows.',
        schema: scheduleChanged,
      },
      examples: [{ name: 'too often', body: { everyMs: 1000 }, status: 400 }],
      handle: (scheduler, { body, head }) => setSchedule(scheduler, body, head.token),
    }),
    route(`DELETE ${SCHEDULE_PATH}`, {
      ...ON_LEADER,
      name: 'backups-schedule',
      summary: 'Stop making backups. Existing backups stay.',
      examples: [{ name: 'there is no schedule', status: 200 }],
      handle: scheduler => removeSchedule(scheduler).then(() => scheduler.status()),
    }),
    route(`GET ${FULL_PATH}`, {
      ...ON_LEADER,
      name: 'backups-full',
      summary: "List this cluster's full backups at the destination.",
      reply: { description: 'The full backups that the storage lists.', schema: fullBackups },
      examples: [{ name: 'there is no schedule', status: 409 }],
      async handle(scheduler) {
        const job = jobOrRefusal(scheduler)
        if ('status' in job) return job
        try {
          const found = await job.list()
          return { backups: found.map(backup => fullBackups.shape.backups.element.parse(backup)) }
        } catch (error) {
          return refuse(409, 'BAD_CHANGE', `cannot list the backups: ${messageOf(error)}`)
        }
      },
    }),
    route(`POST ${FULL_PATH}`, {
      ...ON_LEADER,
      name: 'backups-full',
      summary: 'Make a full backup now, in the background.',
      examples: [{ name: 'there is no schedule', status: 409 }],
      handle(scheduler) {
        const job = jobOrRefusal(scheduler)
        if ('status' in job) return job
        job.requestFullBackup()
        return scheduler.status()
      },
    }),
    route(`POST ${PROBE_PATH}`, {
      ...FOR_ADMINS,
      name: 'backups-probe',
      tag: 'cluster',
      summary: 'Test a backup destination from this member. The leader calls this route.',
      body: { schema: probeRequest },
      reply: { description: 'The result of the test.', schema: probeReply },
      examples: [{ name: 'no place', body: {}, status: 400 }],
      handle: (scheduler, { body }) => probe(scheduler, body),
    }),
  ],
  // `writer` copies the node's data for a full backup.
  // If `start` returns null, the routes respond with `off`.
  start(agent, writer) {
    if (writer === null) return null
    const scheduler = new Scheduler(agent, writer)
    untilStopping(agent, scheduler.start())
    return scheduler
  },
  off: refuse(409, 'BAD_CHANGE', 'scheduled backups are not available on this agent'),
  // `replyFor` turns an error that a handler throws into a response.
  replyFor: error =>
    error instanceof LedgerRefused ? refuse(409, 'BAD_CHANGE', error.message) : null,
  status: {
    field: 'backups',
    schema: nodeBackupProblems,
    // Problems name the destination, so `/status` shows them only on the agent's own port.
    of: (scheduler, { incoming }) => ({
      problems: cameThroughGateway(incoming) ? [] : scheduler.problems(),
    }),
  },
  metrics: addMetrics,
}

function addMetrics(scheduler: Scheduler, into: Metrics): void {
  const { schedule, last, unshippedMs, problems } = scheduler.status()
  // A gauge whose value is undefined gets no sample.
  const gauge = (name: string, help: string, value: number | undefined) =>
    into.many({ name: `backup_${name}`, help, type: 'gauge' }, () =>
      value === undefined ? [] : [[value, {}]],
    )
  gauge(
    'interval_seconds',
    'Time between two full backups; 0: none are scheduled.',
    (schedule?.everyMs ?? 0) / 1000,
  )
  gauge(
    'last_timestamp_seconds',
    'When the last verified full backup was made, Unix time.',
    last ? last.timeMs / 1000 : undefined,
  )
  gauge('last_bytes', 'Size of the last verified full backup.', last?.bytes)
  gauge(
    'unshipped_seconds',
    'On the leader: age of the oldest change that the backups lack.',
    scheduler.job ? unshippedMs / 1000 : undefined,
  )
  into.gauges(
    { name: 'backup_problem', help: '1 while backups are overdue or fail.', labels: ['name'] },
    PROBLEM_NAMES.map(name => [Number(problems.some(problem => problem.name === name)), { name }]),
  )
}
