/**
 * Defines the three rankings that the traffic history keeps for a site, and that `top SITE` shows:
 * the rules that refused the most requests, the busiest paths, and the busiest client addresses.
 * Fields and tables that hold these rankings are named `notes`. `RankingsSum` adds up the rankings
 * of several seconds or gateways in bounded memory.
 */
import { TopKCounter } from '../collect/busiest.ts'
import type { Ranking } from '../collect/tally.ts'

export type SiteRankings = Readonly<Record<'refusals' | 'paths' | 'addresses', Ranking>>

/** The default length of the rankings of paths and of addresses. */
export const RANKED_MAX = 20
/** The length of the ranking of rules. */
export const REFUSALS_MAX = 100
/**
 * The maximum length of an entry in a ranking. Visitors can send paths of any length, so a longer
 * entry is truncated.
 */
const TEXT_CHARS_MAX = 200
/**
 * While summing, each ranking tracks this many entries, which is more than it returns. That makes
 * the top entries more accurate.
 */
const CANDIDATES = 200

export class RankingsSum {
  readonly #refusals = new TopKCounter(CANDIDATES)
  readonly #paths = new TopKCounter(CANDIDATES)
  readonly #addresses = new TopKCounter(CANDIDATES)

  add({ refusals, paths, addresses }: SiteRankings): this {
    addRanking(this.#refusals, refusals)
    addRanking(this.#paths, paths)
    addRanking(this.#addresses, addresses)
    return this
  }

  /**
   * Returns the summed rankings.
   * @param rankingLength the maximum number of paths, and of addresses
   */
  top(rankingLength = RANKED_MAX): SiteRankings {
    return {
      refusals: this.#refusals.top(REFUSALS_MAX),
      paths: this.#paths.top(rankingLength),
      addresses: this.#addresses.top(rankingLength),
    }
  }
}

function addRanking(sum: TopKCounter, ranking: Ranking): void {
  for (const [text, count] of ranking) sum.add(text.slice(0, TEXT_CHARS_MAX), count)
}
