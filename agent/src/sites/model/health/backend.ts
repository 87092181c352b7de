/**
 * The one verdict on a backend. `backendHealth` is a pure function of what has been observed:
 *
 *     health checks, test connections ─┐
 *     the traffic log ─────────────────┼─► observations ─► backendHealth() ─► site.ts ─► every view
 *     the cluster's stored verdicts ───┘
 *
 * This verdict only informs. nginx chooses backends by the stored verdicts alone.
 */

/**
 * - `stored`: the cluster's verdict from the pool's health check.
 * - `check`: this gateway's verdict from the same check, for a backend on its own host.
 * - `requests`: the latest attempts of visitors' requests. An attempt is one try on one backend.
 * - `connect`: a test connection after attempts that got no response.
 * - `page`: the agent's own request for `/` to a suspected backend.
 */
export type Source = 'stored' | 'check' | 'requests' | 'connect' | 'page'

/** The latest result of one source about one backend. */
export interface Observation {
  readonly source: Source
  readonly ok: boolean
  /** The result as text for operators, such as `status 200` or `connection refused`. */
  readonly cause: string
  /** Unix ms. */
  readonly at: number
  /** For `requests`: the number of failed attempts in a row. */
  readonly attempts?: number
  /** For `requests`: how many of these attempts got no response. */
  readonly unanswered?: number
  /** For `page`: the status of the response, or 0 if there was none. */
  readonly status?: number
}

/** A backend as the status of its pool lists it. `healthy` is null without a stored verdict. */
export interface ListedBackend {
  readonly healthy: boolean | null
  readonly detail?: string
}

/** How a gateway's requests to a backend fail. */
export interface RequestFailure {
  readonly attempts: number
  readonly cause: string
  /** Whether the agent's test connection, or its request for `/`, has failed too. */
  readonly isConfirmed: boolean
  /** Whether some attempts got no response at all. */
  readonly isUnanswered: boolean
  /** Whether the gateway cannot even connect to the backend. */
  readonly isUnreachable: boolean
}

export interface BackendHealth {
  /** `unobserved`: nothing shows whether the backend works, as with a silent UDP backend. */
  readonly state: 'healthy' | 'failing' | 'unobserved'
  /** Why, as text for operators. Empty if there is no observation. */
  readonly cause: string
  /** The source that has decided, or null if the state is `unobserved`. */
  readonly source: Source | null
  /** Set if visitors' requests fail, whatever the health check says. */
  readonly requests: RequestFailure | null
}

/** The `cause` of a UDP check that got neither a response nor a refusal. Such a check passes. */
export const UDP_SILENCE = 'the port is not closed'
/** A backend that responds with 5xx counts as failing after this many errors in a row. */
export const ERRORS_MIN = 5
/** A backend is suspected of hanging after this many attempts without a response. */
export const UNANSWERED_MIN = 3

export function subjectOf(pool: string, address: string | null): string {
  return `${pool} ${address}`
}

/**
 * Judges a backend from one gateway's point of view. A failed health check decides first, then
 * failing requests, then any success.
 * @param observations of one backend, at most one from each source
 * @param listed has the cluster's stored verdict
 */
export function backendHealth(
  observations: readonly Observation[],
  { healthy, detail = '' }: ListedBackend = { healthy: null },
): BackendHealth {
  const stored =
    healthy === null ? undefined : ({ source: 'stored', ok: healthy, cause: detail } as const)
  const from = (source: Source) => observations.find(each => each.source === source)
  // A local address is a different backend on each gateway, so the gateway's own check counts.
  const check = from('check') ?? stored
  const attempts = from('requests')
  const requests = requestFailure(attempts, from('connect'), from('page'))

  if (check?.ok === false)
    return { state: 'failing', cause: check.cause, source: check.source, requests }
  if (requests !== null)
    return { state: 'failing', cause: requests.cause, source: 'requests', requests }
  const success = [check, attempts].find(each => each?.ok && each.cause !== UDP_SILENCE)
  return success
    ? { state: 'healthy', cause: success.cause, source: success.source, requests }
    : { state: 'unobserved', cause: check?.cause ?? '', source: null, requests }
}

function requestFailure(
  requests: Observation | undefined,
  connect: Observation | undefined,
  page: Observation | undefined,
): RequestFailure | null {
  if (requests?.ok !== false) return null
  const { attempts = 0, unanswered = 0 } = requests
  const isUnreachable = connect?.ok === false
  const hasFailedPage = page?.ok === false
  const isUnanswered = unanswered > 0
  const isConfirmed = isUnreachable || hasFailedPage
  const failure = { attempts, isConfirmed, isUnanswered, isUnreachable }

  if (isUnanswered) return { ...failure, cause: isUnreachable ? connect.cause : 'no response' }
  if (attempts >= ERRORS_MIN) return { ...failure, cause: `${attempts} errors in a row` }
  return hasFailedPage ? { ...failure, cause: 'the request for / fails' } : null
}
