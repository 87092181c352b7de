/**
 * Builds the request with which fleet-view.ts asks another member for its report: its state, its
 * problems and its request counts (`GET /v1/fleet/self`). A member of release 1.0 lacks that route,
 * so a smaller report is derived from its `/status`.
 */
import { z } from 'zod'
import { conditionsOf, evaluateAlerts } from '../../../framework/platform/conditions.ts'
import type { GatewayRequest } from '../../../framework/platform/gather/topic.ts'
import { SELF_PATH } from '../../../shared/model/recording.ts'
import { sharedState } from './fleet-types.ts'
import { testGatewayAlerts } from './own-part.ts'
import { parseSentReport, type Report } from './report.ts'

const REPORT_TIMEOUT_MS = 2_000

/** The fields that are read from the `/status` of release 1.0. */
const oldStatus = z.looseObject({
  me: z.object({ id: z.string() }),
  leader: z.object({ id: z.string() }),
  uptimeMs: z.number(),
  notReady: z.string(),
  quarantine: z.string().nullable().default(null),
  // `check` is the result of the last comparison of the voters' data.
  check: z.object({ verdict: z.string() }).nullable().default(null),
})

/** `isOld` means that the member runs version 1.0, so the report is derived from its `/status`. */
export type MemberAnswer = Report & { readonly isOld: boolean }

/**
 * @param previous the member's last report. A report has request counts in steps of 10 seconds, and
 * the request asks only for the steps that are newer than this report.
 */
export function reportRequest(previous: Report | null): GatewayRequest<MemberAnswer> {
  return {
    path: `${SELF_PATH}?after=${previous?.steps.at(-1)?.at ?? 0}`,
    timeoutMs: REPORT_TIMEOUT_MS,
    parse: json => ({ ...parseSentReport(json), isOld: false }),
    // This request is sent instead if the member does not know `SELF_PATH`.
    older: { path: '/status', parse: json => ({ ...reportOfStatus(json, previous), isOld: true }) },
    // A response is rejected if it names another sender, such as a new host at the member's
    // address.
    senderOf: ({ node }) => node,
  }
}

function reportOfStatus(json: unknown, previous: Report | null): Report {
  const status = oldStatus.parse(json)
  // `sharedState` has the fields that a report and `/status` have in common.
  const shared = sharedState.parse(json)
  const now = Date.now()
  const node = status.me.id
  const before = previous?.conditions ?? []
  const startedAt = now - status.uptimeMs

  return {
    node,
    now,
    status: {
      ...shared,
      leader: status.leader.id || null,
      startedAt,
      disk: null,
      nginx: 'unknown',
      hosts: [],
    },
    // `conditions` are the alerts that apply to the member, and `marks` are its restarts and
    // elections. Release 1.0 reports neither the `lags` of its peers nor request counts (`steps`).
    conditions: [
      ...evaluateAlerts(status, before, now),
      ...conditionsOf(testGatewayAlerts(shared), before, now),
    ],
    lags: [],
    steps: [],
    marks: [{ kind: 'restart', at: startedAt, node }],
  }
}
