/**
 * Decides which alerts apply to one node, from facts about that node. A "condition" is an alert of
 * `agent/docs/alerts.yml` whose test holds now, such as a disk that is nearly full. So `status`,
 * the page and the webhook show the same problems as Prometheus would. The store's
 * recorder calls `evaluateAlerts` twice a second. The fleet has tests of its own.
 */

import { UPGRADE_UNFINISHED } from '../lib/pure/releases.ts'
import type { NodeStatus } from '../store/api/node-api.ts'
import {
  type AlertName,
  type FeatureProblem,
  featureAlert,
  PROBLEM_SOURCES,
  type ProblemSource,
} from '../types/alerts.ts'
import type { Reason } from '../types/gateways/reasons.ts'
import type { Condition } from '../types/recording.ts'
import {
  ITS_SITE_MANAGER,
  siteManagerAbsence,
  type WithSiteManagerState,
} from '../types/site-manager-absence.ts'
import { clockProblems } from './clock-problems.ts'

/** These thresholds repeat those of `alerts.yml`. A test checks that they are equal. */
export const ALERT_LIMITS = {
  leaderChanges: 3,
  leaderChangesMinutes: 15,
  persistSeconds: 0.1,
  persistMinutes: 5,
  certificateDays: 14,
  siteManagerRestartMinutes: 5,
} as const

/**
 * The alerts about a member's own disk, clock, data, certificate, fleet and config sync. They belong
 * to no feature, so `/status` shows them in its field `health`. Every other alert appears under the
 * feature that causes it.
 */
export const HEALTH_ALERTS: ReadonlySet<AlertName> = new Set([
  'RaftNginxQuarantined',
  'RaftNginxNodeCopy',
  'RaftNginxDataUndecided',
  'RaftNginxDiskNearlyFull',
  'RaftNginxLeaderChanges',
  'RaftNginxSlowDisk',
  'RaftNginxClock',
  'RaftNginxCertificateExpires',
  'RaftNginxConfigSync',
  'RaftNginxFleetDown',
])

/** With less free space than this, the alert's text says "full" instead of "nearly full". */
const FULL_BYTES = 2 ** 20

export interface DataDirectories {
  readonly data: string
  readonly log: string
}

/** The problems that features such as backups report, by the feature's name (its "source"). */
type FeatureProblems = Partial<Record<ProblemSource, readonly FeatureProblem[] | undefined>>

/** The state of a node. An optional fact may be unknown. */
export interface NodeAlertFacts extends WithSiteManagerState {
  /** The minutes since the fleet has last failed. Missing if it never has. */
  readonly siteManagerFailedMinutes?: number
  /** Why the node is not ready, or an empty string. */
  readonly notReady: string
  /**
   * Why the node is in quarantine, or null. A node goes there if its data differ from the
   * majority's.
   */
  readonly quarantine: string | null
  /** The result of the last comparison of the voters' data. */
  readonly check: { readonly verdict: string } | null
  /** Set if the node runs a user's module. */
  readonly module?: NodeStatus['module']
  readonly clock?: NodeStatus['clock']
  readonly isOldCopy?: NodeStatus['isOldCopy']
  readonly copies?: NodeStatus['copies']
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
  readonly features?: FeatureProblems
}

/** Returns the store's conditions that hold. */
export function evaluateAlerts(
  facts: NodeAlertFacts,
  before: readonly Condition[],
  now: number,
): Condition[] {
  return conditionsOf(testAllAlerts(facts), before, now)
}

/** @param before the previous result. A condition that still holds keeps its `since`. */
export function conditionsOf(
  tests: readonly AlertTest[],
  before: readonly Condition[],
  now: number,
): Condition[] {
  return tests.flatMap(([alert, holds, detail, rest]) => {
    const earlier = before.find(
      condition => condition.alert === alert && condition.subject === rest?.subject,
    )
    return holds ? [{ alert, since: earlier?.since ?? now, detail, ...rest }] : []
  })
}

/**
 * Returns the reason code for a node that is not ready. `node-status.ts` tests the causes in the
 * same order for the text `notReady`, so the code and the text agree.
 */
export function notReadyReason({
  leader,
  needsSnapshot,
  edge,
  links,
  members,
  isWiped,
  notReady,
}: NodeStatus): Reason {
  if (notReady.startsWith(UPGRADE_UNFINISHED)) return 'upgrade-unfinished'
  // `edge` is set if this node is an edge. `links` are its connections to its peers.
  if (leader !== null || needsSnapshot || edge) return 'agent-behind'
  if (isWiped) return 'data-directory-replaced'
  const refusal = refusalReason(links.find(({ refused }) => refused))
  return refusal ?? (members.length === 0 ? 'not-added' : 'leader-unknown')
}

/**
 * Returns the reason code for a refused connection to a peer, or null if the connection is not
 * refused.
 */
export function refusalReason(link: NodeStatus['links'][number] | undefined): Reason | null {
  if (!link?.refused) return null
  // `stranger` means that the peer knows another data directory under this node's name.
  return link.stranger ? 'data-directory-replaced' : 'peer-refused'
}

/**
 * The result of testing one alert. If `holds` is true, `detail` and `rest` become the fields of a
 * condition.
 */
export type AlertTest = readonly [
  alert: AlertName,
  holds: boolean,
  detail: string,
  rest?: Pick<Condition, 'subject' | 'reason' | 'remedy'> | undefined,
]

/**
 * Turns a feature's problem into an alert that holds. The sources `openings`, `takeover` and
 * `operators` build `detail` exactly as earlier releases did. Members of different releases then
 * report the same text, and their problems can be merged.
 */
function featureAlertTest(source: ProblemSource, problem: FeatureProblem): AlertTest {
  // `risk` describes the problem. The source `openings` reports the setting `peer_insecure`.
  const { name, subject = name, risk, remedy } = problem
  const alert = featureAlert(source, name)
  if (source === 'openings') return [alert, true, `${name}: ${risk}`, { subject }]
  if (source === 'takeover' || source === 'operators')
    return [alert, true, `${risk}. ${remedy}`, { subject }]
  return [alert, true, risk, { subject, remedy }]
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

/** The first start of the fleet is no problem. */
function testFleetAlert(facts: NodeAlertFacts): AlertTest {
  const { fleet, siteManagerFailedMinutes = Number.POSITIVE_INFINITY } = facts
  const absence =
    fleet?.state === 'starting' && !fleet.lastFailure ? null : siteManagerAbsence(facts)
  return [
    'RaftNginxFleetDown',
    absence !== null || siteManagerFailedMinutes < ALERT_LIMITS.siteManagerRestartMinutes,
    absence ?? `${ITS_SITE_MANAGER} runs again after a failure: ${fleet?.lastFailure}`,
  ]
}

function testClockAlerts({ clock }: NodeAlertFacts): readonly AlertTest[] {
  const problems = clock ? clockProblems(clock) : []
  return problems.map(({ subject, detail }) => ['RaftNginxClock', true, detail, { subject }])
}

function testCopyAlerts({ copies = [] }: NodeAlertFacts): readonly AlertTest[] {
  return copies.map(({ detail, ...rest }) => ['RaftNginxNodeCopy', true, detail, rest])
}

function testEdgeAlerts({ edgeProblem }: NodeAlertFacts): readonly AlertTest[] {
  return edgeProblem ? [['RaftNginxEdgeNotFollowing', true, edgeProblem]] : []
}

function testAllAlerts(facts: NodeAlertFacts): readonly AlertTest[] {
  const { notReady, quarantine, check, leaderChanges = 0 } = facts
  const { certificateDays: days = Number.POSITIVE_INFINITY } = facts
  const cause = facts.module ? ': probably the state machine is not deterministic' : ''
  return [
    ['RaftNginxQuarantined', quarantine !== null, quarantine ?? ''],
    [
      'RaftNginxDataUndecided',
      check?.verdict === 'undecided',
      `no majority has the same data${cause}`,
    ],
    testDiskAlert(facts),
    testFleetAlert(facts),
    [
      'RaftNginxNotReady',
      notReady !== '' && quarantine === null && !facts.isOldCopy && !facts.edgeProblem,
      notReady,
      facts.notReadyReason && { reason: facts.notReadyReason },
    ],
    [
      'RaftNginxLeaderChanges',
      leaderChanges > ALERT_LIMITS.leaderChanges,
      `${leaderChanges} changes of the leader in ${ALERT_LIMITS.leaderChangesMinutes} minutes`,
    ],
    testSlowDiskAlert(facts),
    [
      'RaftNginxCertificateExpires',
      days < ALERT_LIMITS.certificateDays,
      `its certificate for peers ${days < 0 ? 'has expired' : `expires in ${days.toFixed(1)} days`}`,
    ],
    ...testClockAlerts(facts),
    ...testCopyAlerts(facts),
    ...testEdgeAlerts(facts),
    ...testFeatureAlerts(facts.features ?? {}),
  ]
}

export function testFeatureAlerts(features: FeatureProblems): readonly AlertTest[] {
  return PROBLEM_SOURCES.flatMap(source =>
    (features[source] ?? []).map(problem => featureAlertTest(source, problem)),
  )
}
