/** For the clients of guards. The page loads it, so the schemas are apart. */
import type { Finding, GuardRequest, Severities, Severity } from './guard-schema.ts'

export type { Finding, GuardRequest, Severities, Severity }

/** The code of the response with which guards refuse a change. */
export const GUARD_REFUSED = 'GUARD_REFUSED'

/** Gives all these reasons one severity. */
export function severitiesOf(reasons: readonly string[], given: Severity): Severities {
  return Object.fromEntries(reasons.map(each => [each, given]))
}

export function messagesOf(findings: readonly Finding[] = []): string[] {
  return findings.map(({ message }) => message)
}
