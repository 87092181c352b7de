import { z } from 'zod'
import type { GatewayRequest } from '../../platform/gather/topic.ts'
import { conditionsOf } from './conditions.ts'
import { sharedState } from './fleet-types.ts'
import { parseSentReport, type Report } from './report.ts'

export const SELF_PATH = '/v1/fleet/self'
const REPORT_MS = 2_000

const oldStatus = z.looseObject({
  me: z.object({ id: z.string() }),
  leader: z.object({ id: z.string() }),
  uptimeMs: z.number(),
  notReady: z.string(),
  quarantine: z.string().nullable().default(null),
  check: z.object({ verdict: z.string() }).nullable().default(null),
})

/** `isOld` means that the member runs version 1.0, so the report is derived from its `/status`. */
export type MemberAnswer = Report & { readonly isOld: boolean }

/** @param before the member's last report; only newer steps are asked for */
export function reportRequest(before: Report | null): GatewayRequest<MemberAnswer> {
  return {
    path: `${SELF_PATH}?after=${before?.steps.at(-1)?.at ?? 0}`,
    timeoutMs: REPORT_MS,
    parse: json => ({ ...parseSentReport(json), isOld: false }),
    older: { path: '/status', parse: json => ({ ...reportOfStatus(json, before), isOld: true }) },
    senderOf: ({ node }) => node,
  }
}

function reportOfStatus(json: unknown, before: Report | null): Report {
  const status = oldStatus.parse(json)
  const shared = sharedState.parse(json)
  const now = Date.now()
  const node = status.me.id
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
    conditions: conditionsOf({ ...status, ...shared }, before?.conditions ?? [], now),
    lags: [],
    steps: [],
    marks: [{ kind: 'restart', at: startedAt, node }],
  }
}
