/** Finds the lines by which rules get a wrong address of the visitor: the proxy's, or one that the client has chosen. */

import { formatNetwork, parseNetwork } from '../../model/network.ts'
import { type Finding, findingAt } from '../../model/rules/findings.ts'
import type { HostNginx } from '../../nginx/config/host-nginx.ts'
import { type Listen, socketKey } from '../../nginx/config/listen.ts'
import { allLocations } from '../../nginx/config/location.ts'
import type { Server } from '../../nginx/config/server.ts'
import { childrenOf, type Directive, inherited, named, shown } from '../../nginx/config/syntax.ts'
import { isSameHeader } from './native.ts'
import { FORWARDED_FOR, PROXY_PROTOCOL, type ProxyRule } from './schema.ts'

type Fault = readonly [at: Directive | undefined, problem: string, remedy: string]

/** The operator's own lines that apply to a server. */
interface RealIp {
  readonly from: readonly Directive[]
  readonly header: Directive | undefined
  readonly recursive: Directive | undefined
}

const SET = 'raft-nginx proxy set'
const NAMES = ['set_real_ip_from', 'real_ip_header', 'real_ip_recursive']

export function proxyFindings(nginx: HostNginx, rule: ProxyRule | undefined): Finding[] {
  const { http, serversWithRules: servers } = nginx
  // The parameter `proxy_protocol` applies to all servers that listen on the same address.
  const listens = nginx.servers.flatMap(server => server.listens)
  const withProtocol = new Map(
    listens
      .filter(({ parameters }) => parameters.includes(PROXY_PROTOCOL))
      .reverse()
      .map(listen => [socketKey(listen), listen]),
  )
  const protocolOf = (server: Server): Listen | undefined =>
    server.listens.flatMap(listen => withProtocol.get(socketKey(listen)) ?? [])[0]
  const faults = servers.flatMap((server): Fault[] => {
    const own = realIpOf(http, server)
    const listen = protocolOf(server)
    return [
      ...ownFaults(own, rule),
      ...(rule ? conflicts(own, server, rule) : []),
      ...protocolFaults(own, listen, rule),
      ...lateLines(server),
    ]
  })
  const outer = realIpOf(http, null)
  if (rule) faults.push(...conflicts(outer, null, rule))
  if (rule?.header === PROXY_PROTOCOL && !servers.some(protocolOf))
    faults.push(...noProtocol(servers))
  return faults.flatMap(([at, problem, remedy]) =>
    at ? findingAt(nginx, at, { topic: 'proxy', problem: `${shown(at)} ${problem}`, remedy }) : [],
  )
}

function realIpOf(http: Directive, server: Server | null): RealIp {
  const blocks = server ? [server, http] : [http]
  const [from = [], header, recursive] = NAMES.map(name => inherited(blocks, name))
  return { from, header: header?.[0], recursive: recursive?.[0] }
}

function ownFaults({ from, header }: RealIp, rule: ProxyRule | undefined): Fault[] {
  const name = header?.args[0] ?? ''
  const isMisspelt = name !== FORWARDED_FOR && name.toLowerCase() === FORWARDED_FOR.toLowerCase()
  return [
    [
      from.find(({ args }) => /\/0$/.test(args[0] ?? '')),
      'lets every client choose its address',
      'name only the addresses of your proxies',
    ],
    [
      header || rule ? undefined : from[0],
      'has no real_ip_header, so nginx reads X-Real-IP, which most proxies let the client set',
      `remove it and run "${SET}", or add real_ip_header with the header that your proxy sets`,
    ],
    [
      from.length > 0 || rule ? undefined : header,
      'does nothing without set_real_ip_from, so all visitors have the address of the proxy',
      `remove it and run "${SET}"`,
    ],
    [
      isMisspelt ? header : undefined,
      "makes nginx read only the header's first line, which the client can forge",
      `write ${FORWARDED_FOR}`,
    ],
  ]
}

function conflicts(own: RealIp, server: Directive | null, rule: ProxyRule): Fault[] {
  const { header, recursive } = own
  // At http level the operator's networks add to the fleet's. In a server they replace them.
  const inServer = server ? named(server.block, 'set_real_ip_from') : []
  const hidden = rule.from.find(network => !inServer.some(({ args }) => covers(args[0], network)))
  return [
    [
      isSameHeader(header?.args[0] ?? '', rule) ? undefined : header,
      `overrides the fleet's trusted proxies, which use ${rule.header}`,
      'remove it and its set_real_ip_from lines, and run "raft-nginx rules compile"',
    ],
    [
      hidden === undefined ? undefined : inServer[0],
      `replaces the fleet's trusted proxies in this server, so ${hidden} is not trusted`,
      'remove these lines, and run "raft-nginx rules compile"',
    ],
    [
      recursive?.args[0] === 'off' && rule.from.length > 1 ? recursive : undefined,
      "makes nginx take a proxy's address for the visitor's if a request passes two trusted proxies",
      'remove it, and run "raft-nginx rules compile"',
    ],
  ]
}

function covers(outer: string | undefined, inner: string): boolean {
  try {
    const { bytes, bits } = parseNetwork(outer ?? '')
    const network = parseNetwork(inner)
    const mask = (at: number): number => 0xff00 >> Math.min(8, Math.max(0, bits - 8 * at))
    const masked = network.bytes.map((byte, at) => byte & mask(at))
    const isSame = formatNetwork({ bytes: masked, bits }) === formatNetwork({ bytes, bits })
    return bits <= network.bits && isSame
  } catch {
    // The operator's line has a host name or `unix:`, not a network.
    return false
  }
}

function protocolFaults(own: RealIp, listen: Directive | undefined, rule?: ProxyRule): Fault[] {
  if (listen === undefined || (own.header?.args[0] ?? rule?.header) === PROXY_PROTOCOL) return []
  const problem = 'gets the address of the visitor, but rules do not use it'
  return [[listen, problem, `run "${SET} NETWORK --proxy-protocol"`]]
}

function noProtocol(servers: readonly Server[]): Fault[] {
  const server = servers.find(({ listens }) =>
    listens.every(({ transport }) => transport !== 'unix'),
  )
  const at = server?.listens[0]
  const problem =
    'does not accept the PROXY protocol that the trusted proxies use, nor does any other server with rules'
  return [[at, problem, `add ${PROXY_PROTOCOL} to the listen lines to which the proxies connect`]]
}

/** Reports realip lines in locations, which nginx applies only after the rules have run. */
function lateLines(server: Server): Fault[] {
  return allLocations(server).map(location => [
    childrenOf(location).find(({ name }) => NAMES.includes(name)),
    'in a location comes too late for rules',
    `move it to the server, or run "${SET}"`,
  ])
}
