/**
 * Decides on which ports one site listens on one gateway, from its options `tls`, `ports`, `http3`
 * and `catchAll`. If the gateway cannot provide what one of these options asks for, the site is
 * served without that option, and the result names the problem.
 *
 * An `Endpoint` (listeners.ts) is one port with one protocol. The "catch-all" site gets the
 * requests for unknown host names. `neighbours` describes the operator's hand-written server
 * blocks, and a socket's `shared` lists their `listen` lines for that socket. A `Condition` is a
 * problem with a reason code.
 */

import { SITE_LOGS_MAX } from '../../../nginx/site-logs.ts'
import { type Condition, condition } from '../../../types/gateways/reasons.ts'
import type { Neighbours } from '../../compiler/operator/neighbours.ts'
import { when } from '../../compiler/output/directives.ts'
import type { Site } from '../../model/sites/site.ts'
import { type Endpoint, type Listeners, OTHER_PORT_REMEDY } from './listeners.ts'

/**
 * The resources that this site wants but other sites of the gateway already have. The leader
 * refuses most such conflicts. They can still arise if two groups of gateways overlap, during a
 * rollout, or if a gateway keeps an earlier version of a site.
 */
export interface TakenResources {
  /**
   * The site's additional ports that another site uses, with that site's id. Only conflicts are
   * listed: one site has TLS on the port, and the other does not.
   */
  readonly ports: readonly (readonly [port: number, id: string])[]
  /** The id of the site that already gets the unknown names, if this site wants them too. */
  readonly catchAll: string | null
  /** True if this site wants an access log, but the gateway has reached its limit of such logs. */
  readonly hasAllLogs: boolean
}

export interface SiteListeners {
  readonly endpoints: readonly Endpoint[]
  /**
   * True if the site gets the requests for unknown host names. It gets them only on sockets that it
   * does not share with the operator's server blocks.
   */
  readonly isCatchAll: boolean
  readonly problems: readonly Condition[]
}

/**
 * Tracks the ports, the catch-all role and the access logs that sites have claimed. If two sites
 * want the same resource, the site that was added first gets it.
 */
export class ResourceClaims {
  readonly #ports = new Map<number, { readonly id: string; readonly isTls: boolean }>()
  #catchAll: string | null = null
  #logs = 0

  /** Returns the resources that this site wants, but that the sites added so far have taken. */
  takenResourcesFor({ ports = [], catchAll, tls, accessLog }: Site): TakenResources {
    return {
      ports: ports.flatMap(port => {
        const user = this.#ports.get(port)
        return user && user.isTls !== (tls !== 'off') ? [[port, user.id] as const] : []
      }),
      catchAll: catchAll ? this.#catchAll : null,
      hasAllLogs: Boolean(accessLog) && this.#logs >= SITE_LOGS_MAX,
    }
  }

  /** Records what a served site has taken. `logs` is the number of its own access logs. */
  add(id: string, { endpoints, isCatchAll }: SiteListeners, logs: number): void {
    this.#logs += logs
    for (const { port, isTls, sockets } of endpoints)
      if (sockets.length > 0 && !this.#ports.has(port)) this.#ports.set(port, { id, isTls })
    if (isCatchAll) this.#catchAll = id
  }
}

interface ListenerContext {
  readonly listeners: Listeners
  readonly neighbours: Neighbours
  readonly rivals: TakenResources
}

/**
 * Returns the endpoints of a site, and the problems with them.
 * @param names the names that the site may use on this gateway
 */
export function siteListeners(
  site: Site,
  names: readonly string[],
  surroundings: ListenerContext,
): SiteListeners {
  const { listeners, rivals } = surroundings
  const hasTls = site.tls !== 'off'
  const usual = [listeners.http, ...when(hasTls, listeners.https)]
  const additional = (site.ports ?? [])
    .map(port => listeners.additional(port, hasTls))
    .filter(endpoint => !usual.includes(endpoint))
    .map(endpoint => ({ endpoint, fault: additionalPortFault(endpoint, names, surroundings) }))
  const endpoints = [
    ...usual,
    ...additional.flatMap(({ endpoint, fault }) => (fault ? [] : endpoint)),
  ]

  const { quic } = listeners
  const hasHttp3 = site.http3 && hasTls
  return {
    endpoints: [...endpoints, ...when(hasHttp3 && quic.sockets.length > 0, quic)],
    isCatchAll: site.catchAll === true && rivals.catchAll === null,
    problems: [
      ...endpoints.flatMap(({ problem }) =>
        problem ? condition('port-unavailable', problem) : [],
      ),
      ...additional.flatMap(({ endpoint, fault }) =>
        fault ? condition('port-unavailable', fault, [`${endpoint.port}`]) : [],
      ),
      ...when(hasHttp3 && quic.problem, condition('http3-unavailable', quic.problem)),
      ...(site.catchAll ? catchAllProblems(endpoints, rivals) : []),
    ],
  }
}

/** Returns why the site cannot use this additional port at all, or null if it can. */
function additionalPortFault(
  { port, isTls, sockets, problem }: Endpoint,
  names: readonly string[],
  { neighbours, rivals }: ListenerContext,
): string | null {
  if (sockets.length === 0) return problem

  const [, rival] = rivals.ports.find(([rivalPort]) => rivalPort === port) ?? []
  if (rival !== undefined)
    return `the site ${rival} uses port ${port} ${isTls ? 'without' : 'with'} TLS: ${OTHER_PORT_REMEDY}`

  // `claimOn` returns an error message if one of the operator's server blocks has the name.
  const claim = names.map(name => neighbours.claimOn(name, [port])).find(Boolean)
  return claim ? `on port ${port}, ${claim}` : null
}

/**
 * Returns the problems of a site with `catchAll`: another site, or one of the operator's server
 * blocks, already gets the unknown host names.
 */
function catchAllProblems(
  endpoints: readonly Endpoint[],
  { catchAll }: TakenResources,
): Condition[] {
  if (catchAll !== null) {
    const message = `the site ${catchAll} is the catch-all site here: set --no-catch-all on one of the two sites`
    return [condition('catch-all-unavailable', message)]
  }
  return endpoints.flatMap(({ port, sockets }) => {
    const operatorLines = sockets.flatMap(({ shared }) => shared)
    // `position` is the file and line number of the operator's `listen` line.
    const { position } = operatorLines.find(({ isDefault }) => isDefault) ?? operatorLines[0] ?? {}
    if (position === undefined) return []
    const message = `your server in ${position} is the default server on port ${port}: remove your servers from that port`
    return condition('catch-all-unavailable', message)
  })
}
