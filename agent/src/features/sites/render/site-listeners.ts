/** Where one site listens on one gateway, and which of its options of options/listeners.ts it has to do without. */
import type { Neighbours } from '../../../compiler/operator/neighbours.ts'
import { when } from '../../../compiler/output/directives.ts'
import { type Condition, condition } from '../../../model/gateways/reasons.ts'
import type { Site } from '../../../model/sites/site.ts'
import { SITE_LOGS_MAX } from '../../../nginx/site-logs.ts'
import { type Endpoint, type Listeners, OTHER_PORT } from './listeners.ts'

/**
 * What other sites of the gateway have, and this one wants. The leader refuses most such pairs, but overlapping groups, a staged
 * change or an earlier version can bring them together.
 */
export interface Rivals {
  /** each further port that has the other protocol, with the site that uses it */
  readonly ports: readonly (readonly [port: number, id: string])[]
  readonly catchAll: string | null
  /** as many access logs as a gateway can write */
  readonly hasAllLogs: boolean
}

export interface SiteListeners {
  readonly endpoints: readonly Endpoint[]
  /** It gets the unknown names on its sockets that have no server of the operator's. */
  readonly isCatchAll: boolean
  readonly problems: readonly Condition[]
}

/** The first site that asks gets it. */
export class Claims {
  readonly #ports = new Map<number, { readonly id: string; readonly isTls: boolean }>()
  #catchAll: string | null = null
  #logs = 0

  rivalsOf({ ports = [], catchAll, tls, accessLog }: Site): Rivals {
    return {
      ports: ports.flatMap(port => {
        const user = this.#ports.get(port)
        return user && user.isTls !== (tls !== 'off') ? [[port, user.id] as const] : []
      }),
      catchAll: catchAll ? this.#catchAll : null,
      hasAllLogs: Boolean(accessLog) && this.#logs >= SITE_LOGS_MAX,
    }
  }

  add(id: string, { endpoints, isCatchAll }: SiteListeners, logs: number): void {
    this.#logs += logs
    for (const { port, isTls, sockets } of endpoints)
      if (sockets.length > 0 && !this.#ports.has(port)) this.#ports.set(port, { id, isTls })
    if (isCatchAll) this.#catchAll = id
  }
}

interface Surroundings {
  readonly listeners: Listeners
  readonly neighbours: Neighbours
  readonly rivals: Rivals
}

/** @param names those that the gateway leaves to the site */
export function siteListeners(
  site: Site,
  names: readonly string[],
  surroundings: Surroundings,
): SiteListeners {
  const { listeners, rivals } = surroundings
  const hasTls = site.tls !== 'off'
  const usual = [listeners.http, ...when(hasTls, listeners.https)]
  const further = (site.ports ?? [])
    .map(port => listeners.further(port, hasTls))
    .filter(endpoint => !usual.includes(endpoint))
    .map(endpoint => ({ endpoint, fault: faultOf(endpoint, names, surroundings) }))
  const endpoints = [...usual, ...further.flatMap(({ endpoint, fault }) => (fault ? [] : endpoint))]
  const { quic } = listeners
  const hasHttp3 = site.http3 && hasTls
  return {
    endpoints: [...endpoints, ...when(hasHttp3 && quic.sockets.length > 0, quic)],
    isCatchAll: site.catchAll === true && rivals.catchAll === null,
    problems: [
      ...endpoints.flatMap(({ problem }) =>
        problem ? condition('port-unavailable', problem) : [],
      ),
      ...further.flatMap(({ endpoint, fault }) =>
        fault ? condition('port-unavailable', fault, [`${endpoint.port}`]) : [],
      ),
      ...when(hasHttp3 && quic.problem, condition('http3-unavailable', quic.problem)),
      ...(site.catchAll ? catchAllProblems(endpoints, rivals) : []),
    ],
  }
}

/** Why the site cannot use this further port at all; null: it can. */
function faultOf(
  { port, isTls, sockets, problem }: Endpoint,
  names: readonly string[],
  { neighbours, rivals }: Surroundings,
): string | null {
  if (sockets.length === 0) return problem
  const [, rival] = rivals.ports.find(([its]) => its === port) ?? []
  if (rival !== undefined)
    return `the site ${rival} uses port ${port} ${isTls ? 'without' : 'with'} TLS: ${OTHER_PORT}`
  const claim = names.map(name => neighbours.claimOn(name, [port])).find(Boolean)
  return claim ? `on port ${port}, ${claim}` : null
}

function catchAllProblems(endpoints: readonly Endpoint[], { catchAll }: Rivals): Condition[] {
  if (catchAll !== null) {
    const message = `the site ${catchAll} is the catch-all site here: set --no-catch-all on one of the two sites`
    return [condition('catch-all-unavailable', message)]
  }
  return endpoints.flatMap(({ port, sockets }) => {
    const own = sockets.flatMap(({ shared }) => shared)
    const { position } = own.find(({ isDefault }) => isDefault) ?? own[0] ?? {}
    if (position === undefined) return []
    const message = `your server in ${position} is the default server on port ${port}: remove your servers from that port`
    return condition('catch-all-unavailable', message)
  })
}
