/**
 * Renders the `limit_conn` lines of TCP and UDP sites, and their zones. nginx closes a connection,
 * or drops a datagram, that exceeds one of them:
 *
 *     for each address      the option `connectionsPerClient`
 *     for each TCP client   without that option: most of the site's share, but not all of it
 *     for each site         its share of a worker's connections (option `connectionShare`)
 *     for all these sites   so that together they leave connections for HTTP and the store
 *
 * nginx refuses a reload that gives a zone another key, so a new key needs a new name.
 */

import {
  comment,
  directive,
  entry,
  map,
  type Statements,
  set,
  when,
} from '../../../compiler/output/directives.ts'
import { verbatim } from '../../../compiler/output/values.ts'
import {
  asLimit,
  proxiedLimitOf,
  type SiteBudget,
  sessionLimitOf,
} from '../../../model/gateways/capacity.ts'
import type { Statement } from '../../../model/rules/directives.ts'
import type { Site } from '../../../model/sites/site.ts'
import type { Transport } from '../../../model/sites/streams.ts'

const SITE_ZONE = 'raft_stream_connections'
const ALL_SITES_ZONE = 'raft_stream_all'
const CLIENT_SHARE_ZONE = 'raft_stream_client_shares'
const CLIENT_ZONE = 'raft_stream_clients'
const PASSED_ZONE = 'raft_stream_passed'

/**
 * The part of a site's share that one TCP client may take by default. nginx keeps a half-closed
 * connection until its timeout, so a client that never closes its sockets would lock all others out.
 * The part is large, because one address may be a connection pooler or a load balancer.
 */
const ONE_CLIENT_PART = 15 / 16

/** Only the used pages of a zone take memory. 32 MB hold about 250,000 clients. */
export function limitZones(pageKb: number): Statements {
  return [
    comment('These count sessions in each worker, so that nobody takes all worker_connections.'),
    zone(SITE_ZONE, '$pid:$raft_site', '8m'),
    zone(ALL_SITES_ZONE, '$pid', '1m'),
    zone(CLIENT_SHARE_ZONE, '$pid:$raft_site:$binary_remote_addr', '32m'),
    comment("Counts a client's sessions in all workers."),
    zone(CLIENT_ZONE, '$raft_site:$binary_remote_addr', '32m'),
    comment(
      'Counts nothing. Reading its key empties $rn_refusal, so the log knows which limit refused.',
    ),
    zone(PASSED_ZONE, '$rn_passed', `${8 * pageKb}k`),
    map('$pid', 'rn_passed', [entry('~(?<rn_refusal>)', '')]),
  ]
}

/** nginx applies the lines in their order, and stops at the first that refuses. */
export function streamLimits(site: Site, transport: Transport, budget: SiteBudget): Statements {
  const { connectionsPerClient: perClient, connectionShare } = site
  const ofClient = perClient
    ? [set('rn_refusal', 'client'), limit(CLIENT_ZONE, perClient), limit(PASSED_ZONE, 1)]
    : []
  const share = sessionLimitOf(connectionShare, budget)
  if (share === null) return ofClient
  const hasDefault = perClient === undefined && transport === 'tcp'
  return [
    ...ofClient,
    ...when(hasDefault, limit(CLIENT_SHARE_ZONE, asLimit(share * ONE_CLIENT_PART))),
    limit(SITE_ZONE, share),
    limit(ALL_SITES_ZONE, proxiedLimitOf(budget)),
  ]
}

/** Returns `connectionsPerClient` for `site show --nginx`, which has none of the shared zones. */
export function ownClientLimit({ id, site }: { readonly id: string; readonly site: Site }): {
  readonly zone: Statements
  readonly limit: Statements
} {
  if (!site.connectionsPerClient) return { zone: [], limit: [] }
  const name = `${id}.clients`
  return {
    zone: [zone(name, '$binary_remote_addr', '8m')],
    limit: [limit(name, site.connectionsPerClient)],
  }
}

function zone(name: string, key: string, size: string): Statement {
  return directive('limit_conn_zone', verbatim(key), verbatim(`zone=${name}:${size}`))
}

function limit(zoneName: string, count: number): Statement {
  return directive('limit_conn', verbatim(zoneName), count)
}
