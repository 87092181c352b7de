/**
 * The headers that a site with HTTP/3 sends to visitors and backends. listeners.ts has its sockets.
 */
import { directive, entry, map, type Statements } from '../../../compiler/output/directives.ts'
import { template, text, type Value, variable } from '../../../compiler/output/values.ts'
import { isForwarded, type Ports } from '../../../model/sites/ports.ts'
import type { SiteContext } from './context.ts'
import { FORWARDED_HOST, HOST, PROXY_HOST } from './host-header.ts'

const REMEMBERED_SECONDS = 86_400

/** With HTTP/3, nginx 1.26 has no variable for the port that a request names. */
const LOST_PORT = variable('rn_h3_port', [
  map('$server_protocol$http_host', 'rn_h3_port', [entry('HTTP/3.0', ':$server_port')]),
])
/** Like `LOST_PORT`, but empty if a trusted proxy has named the host. */
const LOST_FORWARDED_PORT = variable('rn_h3_fwd_port', [
  map(template`$server_protocol$http_host${PROXY_HOST}`, 'rn_h3_fwd_port', [
    entry('HTTP/3.0', ':$server_port'),
  ]),
])

export function http3Offer({ http3 }: SiteContext): Statements {
  return http3 === null ? [] : [directive('add_header', 'Alt-Svc', altSvc(http3), 'always')]
}

/**
 * The value is empty except on the HTTPS port. Behind forwarded ports, only 443 is offered, because
 * `LOST_PORT` could not tell two ports apart.
 */
function altSvc(ports: Ports): Value {
  const offer = (port: number) => text(`h3=":${port}"; ma=${REMEMBERED_SECONDS}`)
  const { https } = ports
  if (isForwarded(ports)) {
    const name = `rn_h3_fw${https}`
    const withoutPort = entry(`~^${https}/[^:]*$`, offer(443))
    return variable(name, [map('$server_port/$http_host', name, [withoutPort])])
  }
  const name = `rn_h3_at${https}`
  return variable(name, [map('$server_port', name, [entry(`${https}`, offer(https))])])
}

function losesPort({ http3 }: SiteContext): boolean {
  return http3 !== null && http3.https !== 443 && !isForwarded(http3)
}

/** Returns the host as the visitor has named it, for every version of HTTP. */
export function visitedHost(context: SiteContext): Value {
  return losesPort(context) ? template`${HOST}${LOST_PORT}` : HOST
}

/** These headers replace the usual ones. */
export function http3Headers(context: SiteContext): [name: string, value: Value][] {
  if (!losesPort(context)) return []
  return [
    ['Host', visitedHost(context)],
    ['X-Forwarded-Host', template`${FORWARDED_HOST}${LOST_FORWARDED_PORT}`],
  ]
}
