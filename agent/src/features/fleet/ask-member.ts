import { z } from 'zod'
import type { MemberStatus } from '../../node/node-api.ts'
import type { SendToAgent } from '../../platform/agent-client.ts'
import { askAgent, type MemberFailed } from '../../platform/gather/members.ts'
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

export interface Question {
  readonly send: SendToAgent
  /** the operator's, for agents that do not authenticate each other */
  readonly token: string | null
  /** the member's last report; only newer steps are asked for */
  readonly before: Report | null
}

/** `isOld`: it runs version 1.0, and the report is made of its `/status`. */
export type MemberAnswer = Report & { readonly isOld: boolean }

/** @throws Error with the reason why the member gives no report */
export async function askMember(
  member: MemberStatus,
  { send, token, before }: Question,
): Promise<MemberAnswer> {
  const ask = (path: string, parse: (json: unknown) => MemberAnswer) =>
    askAgent(send, member, { path, token, timeoutMs: REPORT_MS, parse })
  const after = before?.steps.at(-1)?.at ?? 0
  const found = await ask(`${SELF_PATH}?after=${after}`, json => ({
    ...parseSentReport(json),
    isOld: false,
  }))
    .catch((failure: MemberFailed) => {
      if (failure.status !== 404) throw failure
      return ask('/status', json => ({ ...reportOfStatus(json, before), isOld: true }))
    })
    .catch(({ status, message }: MemberFailed) => {
      throw new Error(status === null ? message : `it answers ${status}: ${message}`)
    })
  if (found.node !== member.id) throw new Error(`${found.node} answers at its address`)
  return found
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
