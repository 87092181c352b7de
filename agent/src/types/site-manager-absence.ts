/**
 * Reads the field `fleet` of `/status`. While a member's site manager is away, the fields `rules`, `serving`, `structure`,
 * `rollouts`, `certificates` and `webhook` there are the last copy, or null. They say nothing about the present.
 */

export interface WithSiteManagerState {
  readonly fleet?: {
    readonly state: string
    readonly lastFailure?: string | null | undefined
  } | null
}

export const ITS_SITE_MANAGER = 'its site manager'

/** Returns why the member's site manager does not work, or null if it does. */
export function siteManagerAbsence({ fleet }: WithSiteManagerState): string | null {
  if (!fleet || fleet.state === 'running') return null
  if (fleet.state === 'stalled') return `${ITS_SITE_MANAGER} does not respond`
  if (fleet.lastFailure) return `${ITS_SITE_MANAGER} is down: ${fleet.lastFailure}`
  return `${ITS_SITE_MANAGER} is ${fleet.state}`
}
