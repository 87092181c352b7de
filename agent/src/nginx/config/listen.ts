/** The `listen` directive, as ngx_http_core_listen and ngx_parse_url read it. */
import { isIPv6, SocketAddress } from 'node:net'
import { type Directive, named, unescaped } from './syntax.ts'

export const ANY_IPV4 = '0.0.0.0'
export const ANY_IPV6 = '::'
/** That of an nginx that root has started. */
const DEFAULT_PORT = 80
const PORT_MAX = 65_535
/** `HOST`, `PORT` or `HOST:PORT`. The port may be a range. */
const ADDRESS = /^(?:(\[.*\]|(?![\d-]+$)[^:]+)(?::|$))?(?:(\d+)(?:-(\d+))?)?$/

/** One socket of a server. A directive with a range of ports gives one for each port. */
export interface Listen extends Directive {
  /** `udp` also stands for `quic` */
  readonly transport: 'tcp' | 'udp' | 'unix'
  /** see `normalAddress`; the path of a unix socket */
  readonly address: string
  /** 0 for a unix socket */
  readonly port: number
  /** The arguments after the address. Most apply to all servers on the socket. */
  readonly parameters: readonly string[]
  readonly isTls: boolean
  readonly isDefault: boolean
}

/** A server in `http {}` without the directive gets the default, with the server's own file and line. */
export function listensOf(server: Directive): Listen[] {
  const directives = named(server.block, 'listen')
  if (directives.length > 0) return directives.flatMap(parseListen)
  return parseListen({ ...server, name: 'listen', args: [`${DEFAULT_PORT}`], block: null })
}

export function parseListen(directive: Directive): Listen[] {
  const [text = '', ...parameters] = directive.args.map(unescaped)
  const common = {
    ...directive,
    parameters,
    isTls: parameters.includes('ssl'),
    isDefault: parameters.includes('default_server') || parameters.includes('default'),
  }
  if (/^unix:/i.test(text))
    return [{ ...common, transport: 'unix', address: text.slice('unix:'.length), port: 0 }]
  const [, host = '', first = `${DEFAULT_PORT}`, last = first] = ADDRESS.exec(text) ?? []
  const transport = parameters.includes('quic') || parameters.includes('udp') ? 'udp' : 'tcp'
  const address = normalAddress(host)
  const listens: Listen[] = []
  for (let port = Number(first); port <= Math.min(Number(last), PORT_MAX); port++) {
    listens.push({ ...common, transport, address, port })
  }
  return listens
}

/** One spelling for each address, without brackets. Host names other than `localhost` are not resolved. */
export function normalAddress(host: string): string {
  const address = host.replace(/[[\]]/g, '').toLowerCase()
  if (isIPv6(address)) return new SocketAddress({ address, family: 'ipv6' }).address
  if (address === '' || address === '*') return ANY_IPV4
  return address === 'localhost' ? '127.0.0.1' : address
}

/** Equal for the servers that share a socket. */
export function socketKey({ transport, address, port }: Listen): string {
  return `${transport} ${address} ${port}`
}
