/**
 * Derives the hits of rules from a traffic log line. A hit is a request on which a rule has acted.
 * Pool, canary, purge and header rules can act in nginx without a script that would count them, so
 * the site's `server` block writes the ids of these rules into the log
 * (compiler/rules/site-gate.ts).
 */
import type { Count } from '../../../types/njs-types.ts'
import { DETAILS_SEPARATOR } from './details.ts'
import { decodeLogField } from './plain.ts'

/** The fields of a log line that name the request's pools. */
export interface PoolFields {
  /** The value of `$raft_pool_name`. */
  readonly pool: string
  /**
   * The value of `$rn_id`: two pool names with a space between them, such as `shop shop-next`. The first is the pool in
   * the site's settings. The second is the pool to which nginx sent the request: either the same pool or its canary.
   * The value is empty if a rule, such as a redirect, has responded to the request instead of a backend.
   */
  readonly requestedAndChosen: string
}

/**
 * Returns the hits for a number of requests that have the same log fields, such as `[['pool shop',
 * 3], ['header cors', 3]]`.
 * @param fields the logged values of two variables. `$raft_hits` is the word `pool`, followed by
 * the ids of the header rules that have acted. `$raft_purged` is the id of a purge rule.
 */
export function parseRuleHits(
  fields: string,
  { pool, requestedAndChosen }: PoolFields,
  requests: number,
): Count[] {
  const [logged = '', purge = ''] = fields.split(DETAILS_SEPARATOR).map(decodeLogField)
  if (logged === '') return []
  const [requested = '', chosen = pool] = requestedAndChosen.split(' ')
  const headers = logged.split(' ').slice(1)
  const rules = [
    ['pool', chosen],
    // A canary rule's id is the name of the pool whose traffic it splits. The rule has acted if nginx sent the request
    // to another pool.
    ['canary', requested === chosen ? '' : requested],
    ['purge', purge],
    ...headers.map(id => ['header', id]),
  ]
  return rules.flatMap(([kind, id]): Count[] => (id ? [[`${kind} ${id}`, requests]] : []))
}
