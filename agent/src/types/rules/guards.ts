/** For the clients of guards. The page loads it, so the schemas are apart. */
import type { Finding, GuardRequest, Severities, Severity } from './guard-schema.ts'

export type { Finding, GuardRequest, Severities, Severity }

/** The code of the response with which guards refuse a change. */
export const GUARD_REFUSED = 'GUARD_REFUSED'
/** `/v1/sites` has this code instead if backends do not respond. The client may wait and retry. */
export const SERVERS_SILENT = 'SERVERS_SILENT'

/** Gives all these reasons one severity. */
export function severitiesOf(reasons: readonly string[], given: Severity): Severities {
  return Object.fromEntries(reasons.map(each => [each, given]))
}

/** The message with its remedy. */
export function adviceOf({ message, remedy }: Pick<Finding, 'message' | 'remedy'>): string {
  return remedy === undefined ? message : `${message}; ${remedy}`
}

/** For a request that may change several rules: `site shop.example: paths.0.to: ADVICE`. */
export function findingText(finding: Finding): string {
  const { subjects, field } = finding
  const place = field === undefined ? '' : `${subjects[0]?.replace('/', ' ')}: ${field}: `
  return place + adviceOf(finding)
}

export function messagesOf(findings: readonly Finding[] = []): string[] {
  return findings.map(findingText)
}
