/**
 * Reads the field `fleet` of `/status`. While a member's fleet is away, the fields `rules`, `serving`, `structure`,
 * `rollouts`, `certificates` and `webhook` there are the last copy, or null. They say nothing about the present.
 */

export interface WithFleetState {
  /** Missing before release 1.5, whose agents have no second process. */
  readonly fleet?: {
    readonly state: string
    readonly lastFailure?: string | null | undefined
  } | null
}

export const ITS_FLEET = 'its fleet, which manages sites and rules,'

/** Returns why the member's fleet does not work, or null if it does. */
export function fleetAbsence({ fleet }: WithFleetState): string | null {
  if (!fleet || fleet.state === 'running') return null
  if (fleet.state === 'stalled') return `${ITS_FLEET} does not respond`
  if (fleet.lastFailure) return `${ITS_FLEET} is down: ${fleet.lastFailure}`
  return `${ITS_FLEET} is ${fleet.state}`
}
