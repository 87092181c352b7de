/**
 * Finds out whether the requests to some backends have ended. Each member and each edge reports for
 * its own gateway.
 */

import type { RuleBook } from '../../changes/rule-book.ts'
import { TOO_OLD_FOR } from '../../legacy/model/upgrade-messages.ts'
import { messageOf } from '../../lib/error-message.ts'
import { namesText } from '../../model/gateways/progress-text.ts'
import type { GatewayReport } from '../../model/gateways/report.ts'
import { hasApplied, obstacleOf } from '../../model/gateways/state.ts'
import {
  type GatewayRequests,
  type OpenRequests,
  openRequests,
  REQUESTS_PATH,
  type RequestsQuestion,
} from '../../model/pools/api-types.ts'
import type { Gather } from '../../platform/gather/gather.ts'
import type { GatewayResponse, Query } from '../../platform/gather/topic.ts'
import { hasHostName } from './addresses.ts'
import { connectionsOfNginx } from './connections.ts'
import { requestsOfEdges } from './edge-requests.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import { lookUp } from './probe.ts'
import { usableServers, withRegistered } from './servers.ts'

const ANSWER_MS = 5_000

export interface OpenRequestsOptions {
  readonly book: RuleBook
  readonly gather: Gather
  readonly report: () => GatewayReport
  readonly fillSocket: string | null
}

type Own = Omit<GatewayRequests, 'node'>

export class RequestWatch {
  readonly #options: OpenRequestsOptions
  /**
   * Log index of the last change of any pool's backends. Gateways must reach only this index, so
   * that a stream of bans cannot keep them behind.
   */
  #changedAt = 0
  readonly #query: Query<RequestsQuestion, readonly GatewayRequests[]>

  constructor(options: OpenRequestsOptions) {
    this.#options = options
    this.#query = options.gather.topic<RequestsQuestion, readonly GatewayRequests[]>({
      isForMembers: true,
      own: async question => [await this.#own(question)],
      members: {
        request: (body, { id }) => ({
          method: 'POST',
          path: REQUESTS_PATH,
          body,
          timeoutMs: ANSWER_MS,
          parse: json => [{ ...(openRequests.parse(json).gateways[0] as Own), node: id }],
        }),
      },
      edges: requestsOfEdges(ANSWER_MS, question => this.#ifBusy(question)),
    })
  }

  /** Call this after each change of rules. */
  note(kinds: ReadonlySet<string>): void {
    if (kinds.has(POOL.name) || kinds.has(REGISTERED.name))
      this.#changedAt = this.#options.book.index
  }

  async ask(question: RequestsQuestion, token: string | null): Promise<OpenRequests> {
    const { book, gather } = this.#options
    await book.current()
    if (question.index !== undefined) return summed([await this.#own(question)])
    const { responses, isCutOff } = await this.#query(
      { ...question, index: this.#changedAt },
      { token, among: name => this.#serves(name, question.pool) },
    )
    if (isCutOff)
      return summed([{ node: gather.self, ...blocked('it does not reach the other gateways') }])
    // An edge may be offline for days, so a drain reports it but does not wait for it.
    const offline = responses.find(({ silence }) => silence?.reason === 'edge-offline')
    const gateways = responses.filter(each => each !== offline).flatMap(rowsOf)
    return { ...summed(gateways), ...(offline && { silentEdges: namesText(offline.nodes) }) }
  }

  #serves(gateway: string, pool: string): boolean {
    const { book } = this.#options
    return book.groups.isIn(gateway, book.all(POOL).get(pool)?.group)
  }

  async #ifBusy(question: RequestsQuestion): Promise<GatewayRequests | null> {
    const { book, gather } = this.#options
    await book.current()
    if (!this.#serves(gather.self, question.pool)) return null
    const own = await this.#own(question)
    return isIdle(own) ? null : own
  }

  async #own(question: RequestsQuestion): Promise<GatewayRequests> {
    const own = await this.#count(question).catch(error =>
      blocked(`cannot count its connections: ${messageOf(error)}`),
    )
    return { node: this.#options.gather.self, ...own }
  }

  async #count({ pool, servers, index = 0 }: RequestsQuestion): Promise<Own> {
    const { book, fillSocket } = this.#options
    const report = this.#options.report()
    if (!report.hasNginx) return blocked('')
    const names = book.here.all(HEALTH).get(pool)?.names
    const resolved = await Promise.all(
      servers.map(async name => (hasHostName(name) ? (names?.[name] ?? lookUp(name)) : [name])),
    )
    const addresses = [...new Set(resolved.flat())]
    const sent = this.#served(pool).find(address => addresses.includes(address))
    const count = () => connectionsOfNginx(addresses, book.workers, fillSocket)
    const first = await count()
    // An empty result is counted again, because the kernel may skip a row while the table changes.
    const { open, seesNginx } = Object.keys(first.open).length > 0 ? first : await count()
    const isStopped = !report.isExpected || (report.hasMemory && report.inForce === null)
    if (!seesNginx)
      return blocked(
        isStopped ? '' : 'its agent sees neither the processes nor the network of nginx',
      )
    if (report.isExpected && !hasApplied(report, index))
      return {
        open,
        obstacle: `it has not applied the change: ${obstacleOf(report) || 'it is on its way'}`,
      }
    return { open, obstacle: sent === undefined ? '' : `${sent} is up in the pool` }
  }

  #served(name: string): string[] {
    const { here } = this.#options.book
    const pool = here.all(POOL).get(name)
    if (pool === undefined || pool.dryRun) return []
    const whole = withRegistered(pool, here.all(REGISTERED).get(name))
    return usableServers(whole, here.all(HEALTH).get(name)).map(({ address }) => address)
  }
}

function rowsOf(response: GatewayResponse<readonly GatewayRequests[]>): readonly GatewayRequests[] {
  const { nodes, value, silence } = response
  if (silence === null) return value
  const obstacle =
    silence.reason === 'agent-too-old'
      ? TOO_OLD_FOR.openRequests
      : `its agent does not answer (${silence.detail}), and its nginx may still send requests`
  return nodes.map(node => ({ node, ...blocked(obstacle) }))
}

function blocked(obstacle: string): Own {
  return { open: {}, obstacle }
}

function isIdle({ open, obstacle }: Own): boolean {
  return !obstacle && Object.keys(open).length === 0
}

function summed(gateways: GatewayRequests[]): OpenRequests {
  return { isDone: gateways.every(isIdle), gateways }
}
