/**
 * Finds out whether the requests to some backends have ended on all gateways, for
 * `raft-nginx pool drain --wait` (the route `POST /v1/pools/requests`). The node that gets the
 * request asks all members and edges that serve the pool. Each gateway responds with its nginx's
 * open connections to the backends, and with an `obstacle`: a text that says why the gateway cannot
 * confirm yet that its requests have ended. The text is empty if there is no such reason.
 *
 * `RequestsQuestion` is the type of the query: a pool and some of its backends (`servers`).
 */

import { z } from 'zod'
import { messageOf } from '../../lib/pure/error-message.ts'
import { namesText, thousands } from '../../lib/pure/format.ts'
import type { Json } from '../../lib/pure/json-type.ts'
import type { Gather } from '../../platform/gather/gather.ts'
import type { GatewayResponse, MergedEdges, Query } from '../../platform/gather/topic.ts'
import type { GatewayReport } from '../../types/gateways/rules-status.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import { hasReached } from '../model/gateways/progress.ts'
import { obstacleOf } from '../model/gateways/state.ts'
import {
  type GatewayRequests,
  type OpenRequests,
  openRequests,
  REQUESTS_PATH,
  type RequestsQuestion,
  requestsQuestion,
} from '../model/pools/api-types.ts'
import { LINE } from '../model/rules/kind.ts'
import { BACKEND_ADDRESS, hasHostName } from './addresses.ts'
import { usableBackends, withRegistered } from './backends.ts'
import { countNginxConnections } from './connections.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import { resolveOrEmpty } from './probe.ts'

const RESPONSE_TIMEOUT_MS = 5_000

export interface OpenRequestsOptions {
  readonly book: RuleBook
  readonly gather: Gather
  readonly report: () => GatewayReport
  /** The unix socket on which nginx takes the agent's requests. */
  readonly fillSocket: string | null
}

type Counts = Omit<GatewayRequests, 'node'>

export class OpenRequestCounter {
  readonly #options: OpenRequestsOptions
  /**
   * The log index of the last change of any pool's backends. A gateway must have applied the log up
   * to this index. Requiring the newest index of the whole log would be too strict: while unrelated
   * rules such as bans are written all the time, some gateway is always behind.
   */
  #changedAt = 0
  readonly #sendQuery: Query<RequestsQuestion, readonly GatewayRequests[]>

  constructor(options: OpenRequestsOptions) {
    this.#options = options
    // `gather.topic` registers a type of query to all gateways, and returns a function that sends
    // one. `own` responds for this gateway. `members` and `edges` say how to ask the others.
    this.#sendQuery = options.gather.topic<RequestsQuestion, readonly GatewayRequests[]>({
      // Only a member may ask other gateways. On an edge, the result says `isCutOff`.
      isForMembers: true,
      own: async query => [await this.#ownRequests(query)],
      members: {
        request: (body, { id }) => ({
          method: 'POST',
          path: REQUESTS_PATH,
          body,
          timeoutMs: RESPONSE_TIMEOUT_MS,
          parse: json => [{ ...(openRequests.parse(json).gateways[0] as Counts), node: id }],
        }),
      },
      edges: openRequestsEdgeQuery(RESPONSE_TIMEOUT_MS, query => this.#ownRequestsIfBusy(query)),
    })
  }

  /** Must be called after each change of rules, with the kinds that have changed. */
  noteChange(kinds: ReadonlySet<string>): void {
    if (kinds.has(POOL.name) || kinds.has(REGISTERED.name))
      this.#changedAt = this.#options.book.index
  }

  /**
   * Returns the open requests of all gateways that serve the pool. A query with an `index` comes
   * from another node, which is itself asking all gateways. The result then covers only this
   * gateway.
   */
  async ask(query: RequestsQuestion, token: string | null): Promise<OpenRequests> {
    const { book, gather } = this.#options
    // This waits until `book`, the node's view of the rules, has all changes that this node has
    // applied.
    await book.current()
    if (query.index !== undefined) return summarize([await this.#ownRequests(query)])

    const { responses, isCutOff } = await this.#sendQuery(
      { ...query, index: this.#changedAt },
      { token, among: name => this.#serves(name, query.pool) },
    )
    const alone = withoutCounts('it does not reach the other gateways')
    if (isCutOff) return summarize([{ node: gather.self, ...alone }])
    // An edge may be offline for days. So offline edges are named in the result, but `isDone` does
    // not depend on them.
    const offline = responses.find(({ silence }) => silence?.reason === 'edge-offline')
    const gateways = responses.filter(response => response !== offline).flatMap(gatewaysIn)
    return { ...summarize(gateways), ...(offline && { silentEdges: namesText(offline.nodes) }) }
  }

  #serves(gateway: string, pool: string): boolean {
    const { book } = this.#options
    return book.groups.isIn(gateway, book.all(POOL).get(pool)?.group)
  }

  async #ownRequestsIfBusy(query: RequestsQuestion): Promise<GatewayRequests | null> {
    const { book, gather } = this.#options
    await book.current()
    if (!this.#serves(gather.self, query.pool)) return null
    const own = await this.#ownRequests(query)
    return isIdle(own) ? null : own
  }

  async #ownRequests(query: RequestsQuestion): Promise<GatewayRequests> {
    const own = await this.#count(query).catch(error =>
      withoutCounts(`cannot count its connections: ${messageOf(error)}`),
    )
    return { node: this.#options.gather.self, ...own }
  }

  async #count({ pool, servers, index = 0 }: RequestsQuestion): Promise<Counts> {
    const { book, fillSocket } = this.#options
    const report = this.#options.report()
    if (!report.hasNginx) return withoutCounts('')

    // `book.here` has the rules that apply on this gateway. The pool's `HEALTH` rule has the
    // addresses of its host names.
    const names = book.here.all(HEALTH).get(pool)?.names
    const resolved = await Promise.all(
      servers.map(async name =>
        hasHostName(name) ? (names?.[name] ?? resolveOrEmpty(name)) : [name],
      ),
    )
    const addresses = [...new Set(resolved.flat())]
    const stillUsed = this.#usableAddresses(pool).find(address => addresses.includes(address))

    // `book.workers` has the process ids of nginx's workers.
    const count = () => countNginxConnections(addresses, book.workers, fillSocket)
    const first = await count()

    // A result without connections is verified by a second count, because the kernel may skip an
    // entry while its socket table changes.
    const { open, seesNginx } = Object.keys(first.open).length > 0 ? first : await count()

    // The agent may see no nginx for two reasons. If nginx is stopped, it has no requests. If nginx
    // runs but is hidden from the agent, it may still have some. `isExpected` is false if this
    // node's nginx is stopped or applies no rules. `inForce` is null if nginx's shared memory has
    // no known rules.
    const isStopped = !report.isExpected || (report.hasMemory && report.inForce === null)
    const hidden = 'its agent sees neither the processes nor the network of nginx'
    if (!seesNginx) return withoutCounts(isStopped ? '' : hidden)
    if (report.isExpected && !hasReached(report, { index, pools: [pool] }))
      return {
        open,
        obstacle: `it has not applied the change: ${obstacleOf(report) || 'it is on its way'}`,
      }
    return { open, obstacle: stillUsed === undefined ? '' : `${stillUsed} is up in the pool` }
  }

  /** Returns the addresses to which this gateway may still send new requests of the pool. */
  #usableAddresses(name: string): string[] {
    const { here } = this.#options.book
    const pool = here.all(POOL).get(name)
    if (pool === undefined || pool.dryRun) return []
    const whole = withRegistered(pool, here.all(REGISTERED).get(name))
    return usableBackends(whole, here.all(HEALTH).get(name)).map(({ address }) => address)
  }
}

/**
 * Returns the gateways' results in a response. If the gateways have not responded, `silence` says
 * why, and each of them gets an obstacle.
 */
function gatewaysIn(
  response: GatewayResponse<readonly GatewayRequests[]>,
): readonly GatewayRequests[] {
  const { nodes, value, silence } = response
  if (silence === null) return value
  const obstacle =
    silence.reason === 'agent-too-old'
      ? silence.detail
      : `its agent does not answer (${silence.detail}), and its nginx may still send requests`
  return nodes.map(node => ({ node, ...withoutCounts(obstacle) }))
}

function withoutCounts(obstacle: string): Counts {
  return { open: {}, obstacle }
}

function isIdle({ open, obstacle }: Counts): boolean {
  return !obstacle && Object.keys(open).length === 0
}

function summarize(gateways: GatewayRequests[]): OpenRequests {
  return { isDone: gateways.every(isIdle), gateways }
}

// The query goes down the tree of edges, and each parent merges the responses of its children. An edge is "busy" if it has open
// requests, or cannot confirm yet that they have ended. To stay small, a response describes only the first busy edges.

const NAMED_MAX = 10
const OBSTACLE_LENGTH_MAX = 1_000

const busyEdges = z.object({
  named: z
    .array(
      z.object({
        node: z.string(),
        open: z.record(BACKEND_ADDRESS, z.int().min(0)),
        obstacle: z.string().max(OBSTACLE_LENGTH_MAX).pipe(LINE),
      }),
    )
    .max(NAMED_MAX),
  others: z.int().min(0),
})

/** `named` has the first busy edges, and `others` is the number of further ones. */
type BusyEdges = Json<typeof busyEdges>

/**
 * Returns the functions with which an edge parses the query (`question`), responds for itself
 * (`own`), and validates and merges its children's responses (`parse`, `merge`).
 * @param ownRequests returns the open requests of this edge, or null if the edge has none or does
 * not serve the pool
 */
export function openRequestsEdgeQuery(
  timeoutMs: number,
  ownRequests: (query: RequestsQuestion) => Promise<GatewayRequests | null>,
): MergedEdges<RequestsQuestion, readonly GatewayRequests[], BusyEdges> {
  const querySchema = requestsQuestion.extend({
    servers: requestsQuestion.shape.servers.pipe(z.array(BACKEND_ADDRESS)),
  })
  return {
    name: 'pool-requests',
    timeoutMs,
    question: json => querySchema.parse(json),
    async own(query) {
      const found = await ownRequests(query)
      if (found === null) return { named: [], others: 0 }

      // The parent's schema accepts only one line of limited length.
      const obstacle = found.obstacle.replace(/\p{C}+/gu, ' ').slice(0, OBSTACLE_LENGTH_MAX)
      return { named: [{ ...found, obstacle }], others: 0 }
    },
    // `names` are the edges for which the child was asked to respond.
    parse(json, names) {
      const { named, others } = busyEdges.parse(json)
      if (named.length + others > names.length || named.some(({ node }) => !names.includes(node)))
        throw new Error('the response covers edges that were not asked')
      return { named, others }
    },
    merge(responses) {
      const all = responses.flatMap(({ named }) => named).sort((a, b) => (a.node < b.node ? -1 : 1))
      const others = responses.reduce((sum, response) => sum + response.others, 0)
      const cut = all.splice(NAMED_MAX)
      return { named: all, others: others + cut.length }
    },
    // On the node that has sent the query, this turns the merged response into the result.
    unpack: (busy, names) => [{ value: gatewayList(busy), names }],
  }
}

/** Lists the described edges, and adds one entry that stands for all others. */
function gatewayList({ named, others }: BusyEdges): GatewayRequests[] {
  const rest = { node: `${thousands(others)} more edges`, open: {}, obstacle: 'not finished' }
  return others === 0 ? [...named] : [...named, rest]
}
