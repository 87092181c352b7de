/** Whether the requests of some servers have ended. Each member and each edge answers for its own gateway. */

import type { RuleBook } from '../../changes/rule-book.ts'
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
import { askAll, type Members } from '../../platform/gather/members.ts'
import { type Gather, NOTHING_GATHERED, type Tree } from '../../platform/gather/tree.ts'
import { hasHostName } from './addresses.ts'
import { connectionsOfNginx } from './connections.ts'
import { type BusyEdges, requestsTopic, rowsOfEdges } from './edge-requests.ts'
import { HEALTH, POOL, REGISTERED } from './kinds.ts'
import { lookUp } from './probe.ts'
import { usableServers, withRegistered } from './servers.ts'

const ANSWER_MS = 5_000

export interface OpenRequestsOptions extends Members {
  readonly book: RuleBook
  readonly tree: Pick<Tree, 'isEdge' | 'hasEdges' | 'topic'>
  readonly report: () => GatewayReport
  readonly fillSocket: string | null
}

type Own = Omit<GatewayRequests, 'node'>

export class RequestWatch {
  readonly #options: OpenRequestsOptions
  /** Log index of the last change of any pool's servers. A stream of bans must not keep a gateway behind it. */
  #changedAt = 0
  readonly #gather: Gather<RequestsQuestion, BusyEdges>

  constructor(options: OpenRequestsOptions) {
    this.#options = options
    this.#gather = options.tree.topic(requestsTopic(question => this.#ofEdge(question)))
  }

  /** Call it after each change of rules. */
  note(kinds: ReadonlySet<string>): void {
    if (kinds.has(POOL.name) || kinds.has(REGISTERED.name))
      this.#changedAt = this.#options.book.index
  }

  async ask(question: RequestsQuestion, token: string | null): Promise<OpenRequests> {
    const { book, node, tree } = this.#options
    await book.current()
    const body = { ...question, index: question.index ?? this.#changedAt }
    const own = (): Promise<Own> => this.#own(body)
    if (question.index !== undefined) return summed([{ node: node.status().id, ...(await own()) }])
    if (tree.isEdge)
      return summed([
        { node: node.status().id, ...blocked('it does not reach the other gateways') },
      ])
    const gathering = tree.hasEdges() ? this.#gather(body, ANSWER_MS) : NOTHING_GATHERED
    const answers = await askAll<Own>(this.#options, {
      method: 'POST',
      path: REQUESTS_PATH,
      body,
      token,
      timeoutMs: ANSWER_MS,
      parse: json => openRequests.parse(json).gateways[0] as Own,
      own,
      failed: ({ status, message }) =>
        blocked(
          status === 404
            ? 'it runs a version before 1.2'
            : `its agent does not answer (${message}), and its nginx may still send requests`,
        ),
    })
    const group = book.all(POOL).get(question.pool)?.group
    const concerned = answers.filter(({ member }) => book.groups.isIn(member.id, group))
    const edges = await gathering
    const silent = edges.silent.filter(name => book.groups.isIn(name, group))
    const gateways = [
      ...concerned.map(({ member, value }) => ({ ...value, node: member.id })),
      ...(edges.value === null ? [] : rowsOfEdges(edges.value)),
    ]
    return { ...summed(gateways), ...(silent.length > 0 && { silentEdges: namesText(silent) }) }
  }

  async #ofEdge(question: RequestsQuestion): Promise<GatewayRequests | null> {
    const { book, node } = this.#options
    const { id } = node.status()
    await book.current()
    if (!book.groups.isIn(id, book.all(POOL).get(question.pool)?.group)) return null
    const own = await this.#own(question)
    return isIdle(own) ? null : { ...own, node: id }
  }

  #own(question: RequestsQuestion): Promise<Own> {
    return this.#count(question).catch(error =>
      blocked(`cannot count its connections: ${messageOf(error)}`),
    )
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
    // The kernel may skip a row while the table changes.
    const { open, seesNginx } = Object.keys(first.open).length > 0 ? first : await count()
    const isStopped = !report.isExpected || (report.hasMemory && report.inForce === null)
    if (!seesNginx)
      return blocked(
        isStopped ? '' : 'its agent sees neither the processes nor the network of nginx',
      )
    if (report.isExpected && !hasApplied(report, index))
      return { open, obstacle: `it lacks the change: ${obstacleOf(report) || 'it is on its way'}` }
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

function blocked(obstacle: string): Own {
  return { open: {}, obstacle }
}

function isIdle({ open, obstacle }: Own): boolean {
  return !obstacle && Object.keys(open).length === 0
}

function summed(gateways: GatewayRequests[]): OpenRequests {
  return { isDone: gateways.every(isIdle), gateways }
}
