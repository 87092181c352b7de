/** Configurations of operators for own-servers.process.ts, and what visitors ask of them. */

export interface Neighbour {
  /** Lines of `http {}` before the sites. `HTTP` and `HTTPS` stand for the ports of sites. */
  readonly before: string
  readonly after?: string
  readonly siteAddress?: string
  readonly hasProxyProtocol?: true
  /** What the gateway says about its sites. Default: nothing. */
  readonly problem?: RegExp
  /** Where the site responds by HTTP. Default: 127.0.0.1. */
  readonly servedAt?: readonly string[]
}

/** Its response shows what nginx has made of the request. @param listens separated by commas */
function server(listens: string, names: string, lines = ''): string {
  const listen = listens.split(', ').map(each => `listen ${each};`)
  const body = '$server_name $server_addr $remote_addr $server_protocol [$http_x_under] $1'
  return `server { ${listen.join(' ')} server_name ${names}; ${lines}
    ssl_certificate own.pem; ssl_certificate_key own.pem; return 200 "${body}"; }\n`
}

const IPV4 = 'HTTP, HTTPS ssl'
const IPV6 = '[::]:HTTP, [::]:HTTPS ssl'
const BOTH = `${IPV4}, ${IPV6}`
const DEFAULT = 'HTTP default_server, [::]:HTTP default_server'
const EVERYWHERE = ['127.0.0.1', '::1']
const own = (listens: string, lines = '') => server(listens, 'own.example', lines)
const other = (listens: string, lines = '') => server(listens, 'other.example', lines)

export const NEIGHBOURS: Readonly<Record<string, Neighbour>> = {
  'only IPv4': { before: own(IPV4) },
  'only IPv6': { before: own(IPV6), problem: /only for IPv6/, servedAt: ['::1'] },
  'IPv6 only without TLS': { before: server(DEFAULT, '_') + own(IPV4), servedAt: EVERYWHERE },
  'both families, and one server with one': {
    before: own(IPV4) + other(BOTH),
    servedAt: EVERYWHERE,
  },
  'one socket for both families': {
    before: own('[::]:HTTP ipv6only=off, [::]:HTTPS ssl ipv6only=off'),
    servedAt: EVERYWHERE,
  },
  'only loopback': { before: own('127.0.0.1:HTTP, 127.0.0.1:HTTPS ssl'), problem: /only at 127/ },
  'single addresses beside all': {
    before: own('127.0.0.2:HTTP, 127.0.0.2:HTTPS ssl, [::1]:HTTP') + other(BOTH),
    servedAt: [...EVERYWHERE, '127.0.0.2'],
  },
  'the setting sites.address': {
    before: own(IPV4),
    siteAddress: '127.0.0.2',
    servedAt: ['127.0.0.2'],
  },
  'default_server after the sites': {
    before: own(IPV4),
    after: other('HTTP default_server, HTTPS ssl default_server'),
  },
  'the first server after the sites': {
    before: '',
    after: own(IPV4),
    problem: /add "default_server"/,
    servedAt: [],
  },
  'a default server that refuses handshakes': {
    before: server(IPV4, '_', 'ssl_reject_handshake on;') + own(IPV4),
  },
  'HTTP/2 on the socket': { before: own('HTTP, HTTPS ssl http2') + other(IPV4) },
  'options of sockets': { before: own('HTTP reuseport deferred, HTTPS ssl backlog=64') },
  'the PROXY protocol': {
    before: own(
      'HTTP proxy_protocol, HTTPS ssl proxy_protocol',
      'set_real_ip_from 127.0.0.0/8; real_ip_header proxy_protocol;',
    ),
    hasProxyProtocol: true,
  },
  'wildcards and expressions': {
    before:
      own(IPV4) +
      server(IPV4, '.other.example mail.* ""') +
      server(IPV4, String.raw`~^pr-(\d+)\.(?:apps|labs)\.example$`),
    problem: /has the name \*\.apps\.example/,
  },
  'header settings of the default server': {
    before:
      own(IPV4, 'large_client_header_buffers 2 1k; ssl_protocols TLSv1.2;') +
      other(IPV4, 'large_client_header_buffers 4 64k; underscores_in_headers on;'),
  },
}

export const HOSTS = [
  'own.example',
  'other.example',
  'a.other.example',
  'mail.example',
  'unknown.example',
] as const

/** A client tries the next address if one refuses the connection. */
export const ADDRESSES: readonly (readonly string[])[] = [
  ['::1', '127.0.0.1'],
  ['127.0.0.1', '::1'],
  ['127.0.0.2'],
]
