/** How many requests of one address a gateway processes at a time. */
import { hash } from 'node:crypto'
import { directive, type Statements, when } from '../../../compiler/output/directives.ts'
import { template, type Value, verbatim } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import type { SiteContext } from './context.ts'
import { settable } from './variables.ts'

/** Tells the counts of sites and paths apart. */
const COUNT = settable('rn_nk')
/** For some 60,000 addresses that have a request running. */
const ZONE_SIZE = '8m'

/** The locations of a site that have the same limit share a count. */
export function connectionLimit(
  { connectionsPerClient: limit }: SiteLocation,
  { names: [id = ''], inherited, cacheZone }: SiteContext,
): Statements {
  if (!limit) return []
  return [
    directive('set', COUNT, verbatim(hash('sha256', `${id} ${limit}`).slice(0, 16))),
    // A file from `site show --nginx` has a zone of its own, since nginx refuses a second definition.
    directive('limit_conn', zone(`${cacheZone}_connections`), limit),
    directive('limit_conn_status', 429),
    ...when(inherited.has('limit_conn_dry_run'), directive('limit_conn_dry_run', 'off')),
  ]
}

function zone(name: string): Value {
  const key = template`${COUNT}$binary_remote_addr`
  const statements = [directive('limit_conn_zone', key, verbatim(`zone=${name}:${ZONE_SIZE}`))]
  return { source: name, definitions: [{ name, statements }] }
}
