/**
 * Classifies each request by its *outcome*, such as `notFound` or `serverErrors`. For one site,
 * second and outcome, `OutcomeCounter` counts the busiest host names and paths, and keeps the last
 * log lines. lines.ts fills the counters, and ../by-path.ts keeps the results for an hour.
 *
 * A *ranking* lists the most frequent texts with their counts. A *tally* is the finished result of
 * a counter.
 */
import { type Ranking, TopKCounter } from './busiest.ts'
import { copyLogText, decodeLogField, withoutParameters } from './details.ts'

/** Each request has exactly one of these outcomes. */
export const OUTCOMES = [
  /** A GET got a complete response with 2xx or 304. */
  'succeededGet',
  /**
   * Any other success: another method, an upgrade to WebSocket, or a session of a TCP or UDP site,
   * which has no method.
   */
  'succeededOther',
  /** The status is a 3xx other than 304. */
  'redirects',
  'notFound',
  /** The status is a 4xx that no other outcome covers. */
  'clientErrors',
  /** The status is 499: the visitor left before the response. */
  'abandoned',
  /**
   * A rule, maintenance, or the site's passwords or address lists refused the request, with any
   * status.
   */
  'refused',
  'serverErrors',
  /** The status is 2xx, but the backend broke off its response. See details.ts. */
  'incomplete',
] as const
export type Outcome = (typeof OUTCOMES)[number]

/** The requests of one site, second and outcome. */
export interface OutcomeTally {
  /** The requested host names, in lower case and without a port. */
  readonly names: Ranking
  /**
   * The requested paths, without queries and parameters, not decoded, and truncated to 128 bytes.
   */
  readonly paths: Ranking
  /** The last lines, for ../requests/recent.ts. */
  readonly lines: readonly string[]
}

/** The number of host names, paths or addresses in a ranking of one second. */
export const RANKING_LENGTH = 50
/** The number of log lines that are kept for one site, second and outcome. */
const LINES_MAX = 100

/**
 * Counts the requests of one site, second and outcome. Each outcome has its own counter, so the
 * 404s of a scanner cannot push other paths out of the rankings.
 */
export class OutcomeCounter {
  readonly names = new TopKCounter(RANKING_LENGTH)
  readonly paths = new TopKCounter(RANKING_LENGTH)
  /** A ring buffer of the latest lines. */
  readonly #lines: string[] = []
  #count = 0

  /** Stores a log line, and overwrites the oldest if the buffer is full. */
  keep(line: string): void {
    this.#lines[this.#count++ % LINES_MAX] = line
  }

  tally(): OutcomeTally {
    const oldest = this.#count % LINES_MAX
    const lines = [...this.#lines.slice(oldest), ...this.#lines.slice(0, oldest)].map(copyLogText)

    // Paths that differ only in parameters such as `;jsessionid=…` are merged.
    const paths = new TopKCounter(RANKING_LENGTH)
    for (const [path, count] of decodedRanking(this.paths))
      paths.add(withoutParameters(path), count)
    return { names: decodedRanking(this.names), paths: paths.top(), lines }
  }
}

export function isError(outcome: Outcome): boolean {
  return outcome === 'serverErrors' || outcome === 'incomplete'
}

/**
 * Returns the outcome for a status. The caller has already ruled out the outcomes `refused` and
 * `incomplete`.
 */
export function outcomeOf(status: number, isGet: boolean): Outcome {
  if (status >= 500) return 'serverErrors'
  if (status === 499) return 'abandoned'
  if (status === 404) return 'notFound'
  if (status >= 400 || status < 100) return 'clientErrors'
  if (status >= 300 && status !== 304) return 'redirects'
  return isGet && status >= 200 ? 'succeededGet' : 'succeededOther'
}

/** Returns the most frequent texts, with nginx's log escapes decoded. */
export function decodedRanking(busiest: TopKCounter): Ranking {
  return busiest.top().map(([text, count]) => [decodeLogField(text), count])
}
