/** The servers for names that no served site has. */
import { isIPv4 } from 'node:net'
import { directive, location, type Statements } from '../../../compiler/output/directives.ts'
import { type PrintedServer, printServer } from '../../../compiler/output/gateway-config.ts'
import { verbatim } from '../../../compiler/output/values.ts'
import { isWildcard, normalName } from '../../../model/host-names.ts'
import { snippet } from './context.ts'
import type { GatewaySites, ServedSite } from './gateway-sites.ts'
import { acceptedHeaders } from './header-names.ts'
import { certificateDirective, REJECT_HANDSHAKE } from './tls.ts'

interface ReservedNames {
  readonly names: readonly string[]
  readonly servers: readonly PrintedServer[]
}

/**
 * The first of ours, so it gets the unknown names on a socket that has no server of the operator's.
 * @param secure the served sites with TLS
 */
export function defaultServer(sites: GatewaySites, secure: readonly ServedSite[]): PrintedServer {
  // Clients name no address in their handshake.
  const byAddress = secure.find(({ names }) => names.some(isIPv4))
  const certificates = byAddress?.server.certificates
  const statements = [
    ...sites.listeners.directives(secure.length > 0),
    directive('server_name', 'no-site.invalid'),
    // For the headers of a site's requests that come before Host.
    ...acceptedHeaders(sites.shared, secure.length > 0),
    byAddress ? certificateDirective(certificates) : REJECT_HANDSHAKE,
    snippet('acme-challenge'),
    location({ prefix: '/' }, [directive('return', 404)]),
  ]
  return printServer(statements, certificates)
}

/**
 * For the names of sites that are missing from a port, which the wildcard of another site would otherwise get.
 * @param stored the names of all sites, served or not
 */
export function reserveNames(
  sites: GatewaySites,
  stored: ReadonlySet<string>,
  served: readonly ServedSite[],
): ReservedNames {
  const reserve = (present: readonly ServedSite[], listen: Statements, response: Statements) => {
    const taken = new Set(present.flatMap(({ names }) => names))
    const endings = [...taken].filter(isWildcard).map(name => name.slice(1))
    const names = [...stored]
      .filter(name => !taken.has(name) && endings.some(ending => name.endsWith(ending)))
      .filter(name => normalName(name) === name && sites.faultOfName(name) === null)
      .sort()
    if (names.length === 0 || listen.length === 0) return { names, servers: [] }
    const lines = names.map(name => directive('server_name', verbatim(name)))
    return { names, servers: [printServer([...listen, ...response, ...lines])] }
  }
  const { plain, secure } = sites.listeners
  const withTls = served.filter(({ site }) => site.tls !== 'off')
  const http = reserve(served, plain, [directive('return', 503)])
  const https = reserve(withTls, secure, [REJECT_HANDSHAKE, directive('return', 404)])
  return { names: [...http.names, ...https.names], servers: [...http.servers, ...https.servers] }
}
