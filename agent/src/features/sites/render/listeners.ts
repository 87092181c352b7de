/** The `listen` lines of all servers of a gateway, and HTTP/2. sockets.ts decides which sockets they may have. */
import {
  type Directive,
  directive,
  ifBlock,
  include,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import { verbatim } from '../../../compiler/output/values.ts'
import type { Gateway } from '../../../compiler/site-renderer.ts'
import { normalAddress } from '../../../nginx/config/listen.ts'
import type { SiteContext } from './context.ts'
import { listenText, type PortPlan, planPort, type Socket } from './sockets.ts'
import { tlsVersions } from './tls.ts'

export function listen(
  socket: Pick<Socket, 'address' | 'port'>,
  ...parameters: readonly ('ssl' | 'http2')[]
): Directive {
  return directive('listen', verbatim(listenText(socket)), ...parameters)
}

export class Listeners {
  readonly http: PortPlan
  readonly https: PortPlan
  /** the lines for `http` */
  readonly plain: Statements
  /** the lines for `https` */
  readonly secure: Statements
  readonly #gateway: Gateway
  readonly #inherited: SiteContext['inherited']

  constructor(gateway: Gateway, inherited: SiteContext['inherited']) {
    const { settings, neighbours, host } = gateway
    const plan = (port: number, isTls: boolean) =>
      planPort({ ...host, port, isTls, address: settings.address }, neighbours)
    this.#gateway = gateway
    this.#inherited = inherited
    this.http = plan(settings.http, false)
    this.https = plan(settings.https, true)
    this.plain = this.http.sockets.map(socket => listen(socket))
    // Before nginx 1.25.1, HTTP/2 would also change the operator's servers on that socket.
    this.secure = this.https.sockets.map(socket =>
      host.http2 === 'socket' && isOursAlone(socket)
        ? listen(socket, 'ssl', 'http2')
        : listen(socket, 'ssl'),
    )
  }

  /** The beginning of a server. */
  directives(hasTls: boolean): Statements {
    const { host, paths } = this.#gateway
    return [
      ...this.plain,
      ...when(hasTls, ...this.secure),
      ...when(host.http2 === 'server', include(`${paths.http2}*`)),
      ...when(hasTls, ...tlsVersions(this.#inherited)),
      ...this.#addressGuard(),
    ]
  }

  /** Why a site cannot have gRPC here; null: it can. */
  grpcProblem(hasTls: boolean): string | null {
    const { http2 } = this.#gateway.host
    const { http, https } = this
    if (http2 === 'none') return 'gRPC needs an nginx with HTTP/2'
    if (!hasTls) {
      const isPossible = http2 === 'server' && http.sockets.every(isOursAlone)
      return isPossible || http.sockets.every(hasHttp2)
        ? null
        : 'gRPC without TLS needs nginx 1.25.1, and a port without servers of your own'
    }
    const lacking = https.sockets.find(each => !isOursAlone(each) && !hasHttp2(each))
    return http2 === 'socket' && lacking
      ? `gRPC needs HTTP/2: add "http2" to the line in ${lacking.shared[0]?.position}`
      : null
  }

  /** Sites may have to share a socket for all addresses, although the setting names one. */
  #addressGuard(): Statements {
    const { address } = this.#gateway.settings
    if (address === null) return []
    const only = normalAddress(address)
    const isWider = [...this.http.sockets, ...this.https.sockets].some(
      each => each.address !== only,
    )
    return when(
      isWider,
      ifBlock(['$server_addr', '!=', verbatim(only)], [directive('return', 404)]),
    )
  }
}

function isOursAlone({ shared }: Socket): boolean {
  return shared.length === 0
}

function hasHttp2({ shared }: Socket): boolean {
  return shared.some(({ parameters }) => parameters.includes('http2'))
}
