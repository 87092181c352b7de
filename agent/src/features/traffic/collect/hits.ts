/** The hits of rules that act in a site without a script. compiler/rules/site-gate.ts puts them into the traffic log. */
import type { Count } from '../../../model/njs-types.ts'
import { SEPARATOR } from './details.ts'
import { plain } from './plain.ts'

/** The fields of a log line that name the request's pools. */
export interface PoolFields {
  /** `$raft_pool_name` */
  readonly pool: string
  /** `$rn_id`, unless a rule has responded. It names the requested pool and the chosen pool. */
  readonly sides: string
}

/**
 * @param fields `$raft_hits` and `$raft_purged`. `$raft_hits` is the word `pool`, followed by the
 * ids of plain header rules.
 * @returns the hits by `KIND ID`
 */
export function hitsOf(fields: string, { pool, sides }: PoolFields, requests: number): Count[] {
  const [logged = '', purge = ''] = fields.split(SEPARATOR).map(plain)
  if (logged === '') return []
  const [asked = '', chosen = pool] = sides.split(' ')
  const headers = logged.split(' ').slice(1)
  const rules = [
    ['pool', chosen],
    ['canary', asked === chosen ? '' : asked],
    ['purge', purge],
    ...headers.map(id => ['header', id]),
  ]
  return rules.flatMap(([kind, id]): Count[] => (id ? [[`${kind} ${id}`, requests]] : []))
}
