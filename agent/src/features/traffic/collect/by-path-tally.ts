/** A site's requests of one second, by how they ended, and then by name and by path. ../by-path.ts keeps them. */
import { Busiest, type Ranking } from './busiest.ts'
import { copyOf, plain, withoutParameters } from './plain.ts'

/** Each request has exactly one. */
export const OUTCOMES = [
  /** a GET with 2xx or 304, and complete */
  'succeededGet',
  /** the same with another method, an upgrade to WebSocket, or a line of the older format, which has no method */
  'succeededOther',
  /** the other 3xx */
  'redirects',
  'notFound',
  /** the other 4xx */
  'clientErrors',
  /** 499: the visitor has left before the response */
  'abandoned',
  /** by a rule, by maintenance, or by a site's passwords and address lists; whatever the status */
  'refused',
  'serverErrors',
  /** 2xx, but the backend has broken off: see details.ts */
  'incomplete',
] as const
export type Outcome = (typeof OUTCOMES)[number]

export interface OutcomeTally {
  /** As visitors have asked for them, in lower case and without a port. */
  readonly names: Ranking
  /** Without queries and parameters, not decoded, and cut to 128 bytes. */
  readonly paths: Ranking
  /** The last lines, for ../requests/recent.ts. */
  readonly lines: readonly string[]
}

/** A ranking keeps at least so many texts of a second. */
export const RANKING_LENGTH = 50
const LINES_MAX = 100

/** Each outcome has its own rankings, so a scanner's 404s cannot displace the paths that work, or those that fail. */
export class OutcomeCounter {
  readonly names = new Busiest(RANKING_LENGTH)
  readonly paths = new Busiest(RANKING_LENGTH)
  /** a ring */
  readonly #lines: string[] = []
  #count = 0

  keep(line: string): void {
    this.#lines[this.#count++ % LINES_MAX] = line
  }

  tally(): OutcomeTally {
    const oldest = this.#count % LINES_MAX
    const lines = [...this.#lines.slice(oldest), ...this.#lines.slice(0, oldest)].map(copyOf)
    const paths = new Busiest(RANKING_LENGTH)
    for (const [path, count] of rankingOf(this.paths)) paths.add(withoutParameters(path), count)
    return { names: rankingOf(this.names), paths: paths.top(), lines }
  }
}

export function isError(outcome: Outcome): boolean {
  return outcome === 'serverErrors' || outcome === 'incomplete'
}

/** For a complete response that is no refusal. */
export function outcomeOf(status: number, isGet: boolean): Outcome {
  if (status >= 500) return 'serverErrors'
  if (status === 499) return 'abandoned'
  if (status === 404) return 'notFound'
  if (status >= 400 || status < 100) return 'clientErrors'
  if (status >= 300 && status !== 304) return 'redirects'
  return isGet && status >= 200 ? 'succeededGet' : 'succeededOther'
}

export function rankingOf(busiest: Busiest): Ranking {
  return busiest.top().map(([text, count]) => [plain(text), count])
}
