/** What the `problems` of a site's status already say, so that `site show` and the page do not repeat it. */
import type { SiteStatus } from './api-types.ts'

/** Then its `summary` is one of the site's problems. */
export function isCertificateProblem({ state, error }: SiteStatus['certificate']): boolean {
  return state !== 'off' && (state !== 'valid' || error !== null)
}

/** The problem of a gateway on which many of the site's requests fail, for no known cause. */
export const SITE_ERRORS = 'it responds with errors'

/** Other gateways recognize this fault by its text, so the text is part of the protocol. */
export const DISK_FULL = "requests fail because the disk for nginx's temporary files is full"

/** Follows `SITE_ERRORS` in a site's status. The page shows the failed requests in its place. */
export function errorsHint(site: string): string {
  return `; "raft-nginx top ${site}" shows them`
}
