import type { GatewayRequest } from '../../platform/gather/topic.ts'
import { SELF_PATH } from '../../types/recording.ts'
import { parseSentReport, type Report } from './report.ts'

const REPORT_TIMEOUT_MS = 2_000

/**
 * @param previous the member's last report. A report has request counts in steps of 10 seconds, and
 * the request asks only for the steps that are newer than this report.
 */
export function reportRequest(previous: Report | null): GatewayRequest<Report> {
  return {
    path: `${SELF_PATH}?after=${previous?.steps.at(-1)?.at ?? 0}`,
    timeoutMs: REPORT_TIMEOUT_MS,
    parse: parseSentReport,
    // A response is rejected if it names another sender, such as a new host at the member's
    // address.
    senderOf: ({ node }) => node,
  }
}
