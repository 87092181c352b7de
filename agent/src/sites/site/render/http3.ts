/**
 * Renders two headers for a site with the option `http3`: `Alt-Svc`, which tells browsers about
 * HTTP/3, and the `Host` for backends, which needs special handling because nginx loses the port of
 * an HTTP/3 request. listeners.ts writes the `listen` lines.
 *
 * The gateway's ports are "forwarded" if nginx listens on other ports than 80 and 443, and visitors
 * may reach it through a port mapping such as `docker run -p 443:8143`.
 */

import { directive, entry, map, type Statements } from '../../compiler/output/directives.ts'
import { template, text, type Value, variable } from '../../compiler/output/values.ts'
import { isForwarded, type Ports } from '../../model/sites/ports.ts'
import type { SiteContext } from './context.ts'
import { FORWARDED_HOST, HOST, PROXY_HOST } from './host-header.ts'
import { namedMap } from './variables.ts'

/** How long a browser remembers the offer of HTTP/3. */
const REMEMBERED_SECONDS = 86_400

/**
 * A substitute for the port in the URL of an HTTP/3 request, for which nginx 1.26 has no variable.
 * For an HTTP/3 request, this variable is nginx's listening port, such as `:8443`. For any other
 * request, it is empty.
 */
const LOST_PORT = namedMap('rn_h3_port', template`$server_protocol$http_host`, [
  entry('HTTP/3.0', ':$server_port'),
])
/** Like `LOST_PORT`, but empty if a trusted proxy has named the host. */
const LOST_FORWARDED_PORT = variable('rn_h3_fwd_port', [
  map(template`$server_protocol$http_host${PROXY_HOST}`, 'rn_h3_fwd_port', [
    entry('HTTP/3.0', ':$server_port'),
  ]),
])

/** Returns the `Alt-Svc` line, if the site has HTTP/3. */
export function http3Offer({ http3 }: SiteContext): Statements {
  return http3 === null ? [] : [directive('add_header', 'Alt-Svc', altSvc(http3), 'always')]
}

/**
 * Returns the value of `Alt-Svc`. The value is empty unless the request came to the HTTPS port.
 * With forwarded ports, visitors may use either 443 or nginx's own port, and an HTTP/3 request does
 * not show which. So HTTP/3 is then offered only to visitors who have used 443.
 */
function altSvc(ports: Ports): Value {
  const offer = (port: number) => text(`h3=":${port}"; ma=${REMEMBERED_SECONDS}`)
  const { https } = ports
  if (isForwarded(ports)) {
    const withoutPort = entry(`~^${https}/[^:]*$`, offer(443))
    return namedMap(`rn_h3_fw${https}`, template`$server_port/$http_host`, [withoutPort])
  }

  return namedMap(`rn_h3_at${https}`, variable('server_port'), [entry(`${https}`, offer(https))])
}

/**
 * Returns true if the site has HTTP/3, and its URLs contain a port. nginx drops that port from the
 * host of an HTTP/3 request.
 */
function losesPort({ http3 }: SiteContext): boolean {
  return http3 !== null && http3.https !== 443 && !isForwarded(http3)
}

/** Returns the host as the visitor has named it, for every version of HTTP. */
export function visitedHost(context: SiteContext): Value {
  return losesPort(context) ? template`${HOST}${LOST_PORT}` : HOST
}

/** Returns the request headers that replace the usual ones, so that backends get the port. */
export function http3Headers(context: SiteContext): [name: string, value: Value][] {
  if (!losesPort(context)) return []
  return [
    ['Host', visitedHost(context)],
    ['X-Forwarded-Host', template`${FORWARDED_HOST}${LOST_FORWARDED_PORT}`],
  ]
}
