/** What the `problems` of a site's status already say, so that `site show` and the page do not repeat it. */
import type { TrafficRow } from '../traffic/api-types.ts'
import type { SiteStatus } from './api-types.ts'

/** Then its `summary` is one of the site's problems. */
export function isCertificateProblem({ state, error }: SiteStatus['certificate']): boolean {
  return state !== 'off' && (state !== 'valid' || error !== null)
}

/**
 * A site's status and the row of its traffic judge the same facts in different words, so only one of them speaks.
 * @param site undefined for a `server` block of the operator's
 */
export function siteProblems(
  site: Pick<SiteStatus, 'problems'> | undefined,
  row: Pick<TrafficRow, 'health' | 'cause'> | undefined,
): readonly string[] {
  if (site !== undefined && site.problems.length > 0) return site.problems
  const isUnwell = row?.health === 'failing' || row?.health === 'degraded'
  return isUnwell && row.cause ? [row.cause] : []
}

/** The problem of a gateway on which many of the site's requests fail, for no known cause. */
export const SITE_ERRORS = 'it responds with errors'

/** Follows `SITE_ERRORS` in a site's status. The page shows the failed requests in its place. */
export function errorsHint(site: string): string {
  return `; "raft-nginx top ${site}" shows them`
}
