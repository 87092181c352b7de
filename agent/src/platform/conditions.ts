/**
 * Decides which alerts of types/alerts.ts hold for one node, from facts about that node. The tests are those of
 * `agent/docs/alerts.yml`, so `status`, the page and the webhook show the same problems as Prometheus would. The store's recorder
 * calls `evaluateAlerts` twice a second. The site manager has tests of its own.
 */

import { CLOCK_TOLERANCE_MS } from '../lib/pure/cluster-time.ts'
import { durationText } from '../lib/pure/duration.ts'
import { UPGRADE_UNFINISHED } from '../lib/pure/releases.ts'
import type { ClockStatus, NodeStatus } from '../store/api/node-api.ts'
import type { AlertName } from '../types/alerts.ts'
import { featureAlert, PROBLEM_SOURCES } from '../types/alerts.ts'
import type { Reason } from '../types/gateways/reasons.ts'
import type { NodeProblem, ProblemsByFeature } from '../types/problems.ts'
import type { WithSiteManagerState } from '../types/site-manager-absence.ts'
import { ITS_SITE_MANAGER, siteManagerAbsence } from '../types/site-manager-absence.ts'

/** These thresholds repeat those of `alerts.yml`. A test checks that they are equal. */
export const ALERT_LIMITS = {
  leaderChanges: 3,
  leaderChangesMinutes: 15,
  persistSeconds: 0.1,
  persistMinutes: 5,
  certificateDays: 14,
  siteManagerRestartMinutes: 5,
} as const

/** With less free space than this, the alert's text says "full" instead of "nearly full". */
const FULL_BYTES = 2 ** 20

export interface DataDirectories {
  readonly data: string
  readonly log: string
}

/** The state of a node. An optional fact may be unknown. */
export interface NodeAlertFacts
  extends WithSiteManagerState,
    Pick<NodeStatus, 'notReady' | 'quarantine'>,
    Partial<Pick<NodeStatus, 'engine' | 'isOldCopy' | 'copies'>> {
  readonly clock?: NodeStatus['clock']
  /** The minutes since the site manager has last failed. Missing if it never has. */
  readonly siteManagerFailedMinutes?: number
  /** The result of the last comparison of the voters' data. */
  readonly check: { readonly verdict: string } | null
  /** Why this edge does not follow the log. */
  readonly edgeProblem?: string | undefined
  readonly isDiskShort?: boolean
  readonly freeBytes?: number | null
  readonly directories?: DataDirectories | null
  readonly leaderChanges?: number
  /** The 99th percentile of the time for a write to the Raft log, in seconds. */
  readonly persistP99?: number
  /** The time of the last write to the Raft log, if the disk is slow right now. */
  readonly slowWriteMs?: number | null | undefined
  /** The days until the certificate for peers expires. */
  readonly certificateDays?: number
  readonly notReadyReason?: Reason
  readonly features?: ProblemsByFeature
}

/** The result of testing one alert. If `holds` is true, `detail` and `rest` become the fields of a problem. */
export type AlertTest = readonly [
  alert: AlertName,
  holds: boolean,
  detail: string,
  rest?: Pick<NodeProblem, 'subject' | 'reason' | 'remedy'> | undefined,
]

/** Returns the problems of the store. */
export function evaluateAlerts(
  facts: NodeAlertFacts,
  before: readonly NodeProblem[],
  now: number,
): NodeProblem[] {
  const { notReady, quarantine, check, leaderChanges = 0, edgeProblem = '', copies = [] } = facts
  const { certificateDays: days = Number.POSITIVE_INFINITY, notReadyReason: reason } = facts
  const cause = facts.engine ? ': probably the state machine is not deterministic' : ''
  const undecided = `no majority has the same data${cause}`
  const isExplained = quarantine !== null || facts.isOldCopy || edgeProblem !== ''
  const changes = `${leaderChanges} changes of the leader in ${ALERT_LIMITS.leaderChangesMinutes} minutes`
  const expiry = `its certificate for peers ${days < 0 ? 'has expired' : `expires in ${days.toFixed(1)} days`}`
  const ofClock = facts.clock ? clockProblems(facts.clock) : []
  const tests: AlertTest[] = [
    ['RaftNginxQuarantined', quarantine !== null, quarantine ?? ''],
    ['RaftNginxDataUndecided', check?.verdict === 'undecided', undecided],
    testDiskAlert(facts),
    testSiteManagerAlert(facts),
    ['RaftNginxNotReady', notReady !== '' && !isExplained, notReady, reason && { reason }],
    ['RaftNginxLeaderChanges', leaderChanges > ALERT_LIMITS.leaderChanges, changes],
    testSlowDiskAlert(facts),
    ['RaftNginxCertificateExpires', days < ALERT_LIMITS.certificateDays, expiry],
    ...ofClock.map(({ detail, ...rest }) => ['RaftNginxClock', true, detail, rest] as const),
    ...copies.map(({ detail, ...rest }) => ['RaftNginxNodeCopy', true, detail, rest] as const),
    ['RaftNginxEdgeNotFollowing', edgeProblem !== '', edgeProblem],
    ...testFeatureAlerts(facts.features ?? {}),
  ]
  return conditionsOf(tests, before, now)
}

/** Returns the problems whose conditions hold. @param before the previous result. A problem that lasts keeps its `since`. */
export function conditionsOf(
  tests: readonly AlertTest[],
  before: readonly NodeProblem[],
  now: number,
): NodeProblem[] {
  return tests.flatMap(([alert, holds, detail, rest]) => {
    const earlier = before.find(each => each.alert === alert && each.subject === rest?.subject)
    return holds ? [{ alert, since: earlier?.since ?? now, detail, ...rest }] : []
  })
}

/**
 * Returns the reason code for a node that is not ready. `node-status.ts` tests the causes in the
 * same order for the text `notReady`, so the code and the text agree.
 */
export function notReadyReason(status: NodeStatus): Reason {
  if (status.notReady.startsWith(UPGRADE_UNFINISHED)) return 'upgrade-unfinished'
  if (status.leader !== null || status.needsSnapshot || status.edge) return 'agent-behind'
  if (status.isWiped) return 'data-directory-replaced'
  const refusal = refusalReason(status.links.find(({ refused }) => refused))
  return refusal ?? (status.members.length === 0 ? 'not-added' : 'leader-unknown')
}

/** Returns the reason code for a refused connection to a peer, or null if the connection is not refused. */
export function refusalReason(link: NodeStatus['links'][number] | undefined): Reason | null {
  if (!link?.refused) return null
  // `stranger` means that the peer knows another data directory under this node's name.
  return link.stranger ? 'data-directory-replaced' : 'peer-refused'
}

/**
 * The sources `openings`, `takeover` and `operators` build `detail` exactly as earlier releases did. Members of different
 * releases then report the same text, and their problems can be merged.
 */
export function testFeatureAlerts(features: ProblemsByFeature): readonly AlertTest[] {
  return PROBLEM_SOURCES.flatMap(source =>
    (features[source] ?? []).map(({ name, subject = name, risk, remedy }): AlertTest => {
      const alert = featureAlert(source, name)
      if (source === 'openings') return [alert, true, `${name}: ${risk}`, { subject }]
      if (source === 'takeover' || source === 'operators')
        return [alert, true, `${risk}. ${remedy}`, { subject }]
      return [alert, true, risk, { subject, remedy }]
    }),
  )
}

function testDiskAlert({ isDiskShort = false, freeBytes, directories }: NodeAlertFacts): AlertTest {
  const detail = `its disk is ${(freeBytes ?? FULL_BYTES) < FULL_BYTES ? 'full' : 'nearly full'}`
  if (!directories) return ['RaftNginxDiskNearlyFull', isDiskShort, detail]
  const { data, log } = directories
  const paths = log.startsWith(data) ? data : `${data} ${log}`
  const remedy = `Make room, or enlarge the disk that "df -h ${paths}" shows. In ${data}, delete only damaged/ and flight-*.json. The agent detects freed space by itself`
  return ['RaftNginxDiskNearlyFull', isDiskShort, detail, { remedy }]
}

/** The percentile needs minutes, so a disk that is very slow is also recognised by its last writes. */
function testSlowDiskAlert({ slowWriteMs, persistP99 = 0 }: NodeAlertFacts): AlertTest {
  const time = slowWriteMs ? `${slowWriteMs} ms` : `${Math.round(persistP99 * 1000)} ms (p99)`
  const isSlow = Boolean(slowWriteMs) || persistP99 > ALERT_LIMITS.persistSeconds
  return ['RaftNginxSlowDisk', isSlow, `its disk is slow: a write to its log takes ${time}`]
}

/** The first start of the site manager is no problem. */
function testSiteManagerAlert(facts: NodeAlertFacts): AlertTest {
  const { fleet, siteManagerFailedMinutes = Number.POSITIVE_INFINITY } = facts
  const absence =
    fleet?.state === 'starting' && !fleet.lastFailure ? null : siteManagerAbsence(facts)
  return [
    'RaftNginxFleetDown',
    absence !== null || siteManagerFailedMinutes < ALERT_LIMITS.siteManagerRestartMinutes,
    absence ?? `${ITS_SITE_MANAGER} runs again after a failure: ${fleet?.lastFailure}`,
  ]
}

/** Returns what is wrong with a node's clock, and with the time in its data. */
export function clockProblems(clock: ClockStatus): { subject: string; detail: string }[] {
  const { offsetMs, storedAheadMs, disputedBy } = clock
  const problems = []
  const isOff = Math.abs(offsetMs) > CLOCK_TOLERANCE_MS
  const offset = `${durationText(Math.abs(offsetMs))} ${offsetMs > 0 ? 'ahead of' : 'behind'} the cluster's time`
  if (disputedBy.length > 0) {
    const meanwhile = isOff ? `this clock is ${offset}` : 'this node goes by its own clock'
    const detail = `its clock differs from that of ${disputedBy.join(', ')}, and no majority of the voters has the same time, so the cluster cannot tell which clock is right. For now, ${meanwhile}`
    problems.push({ subject: 'host', detail })
  } else if (isOff) {
    problems.push({ subject: 'host', detail: `its clock is ${offset}` })
  }
  if (storedAheadMs > CLOCK_TOLERANCE_MS) {
    const detail = `the stored time is ${durationText(storedAheadMs)} ahead of the clock, so time stands still for commands until the clock has caught up`
    problems.push({ subject: 'stored', detail })
  }
  return problems
}
