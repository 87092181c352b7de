/**
 * Finds the lines in the operator's own nginx configuration that give raft-nginx's rules (bans,
 * limits) a wrong client address: the address of a proxy, or one that the client has forged.
 * `raft-nginx rules check` prints the findings. They concern nginx's realip module and the PROXY
 * protocol. `rule` is the fleet's setting of trusted proxies (`raft-nginx proxy set`), if there is
 * one. `rule.from` has their networks, and `rule.header` the header with the client's address.
 */

import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { HostNginx } from '../../../nginx/config/host-nginx.ts'
import { type Listen, socketKey } from '../../../nginx/config/listen.ts'
import { allLocations } from '../../../nginx/config/location.ts'
import type { Server } from '../../../nginx/config/server.ts'
import {
  childrenOf,
  type Directive,
  inherited,
  named,
  shown,
} from '../../../nginx/config/syntax.ts'
import { contains, parseNetwork } from '../../model/network.ts'
import { type Finding, findingAt } from '../../model/rules/findings.ts'
import { isSameHeader } from './native.ts'
import { FORWARDED_FOR, PROXY_PROTOCOL, type ProxyRule } from './schema.ts'

/**
 * A possible mistake. `line` is the faulty directive, or undefined if the configuration does not
 * have this mistake. `problem` is worded to continue a sentence that begins with the directive.
 */
type Mistake = readonly [line: Directive | undefined, problem: string, remedy: string]

/**
 * The operator's `set_real_ip_from`, `real_ip_header` and `real_ip_recursive` lines for a block.
 */
interface RealIp {
  readonly from: readonly Directive[]
  readonly header: Directive | undefined
  readonly recursive: Directive | undefined
}

const SET_COMMAND = 'raft-nginx proxy set'
const REALIP_DIRECTIVES = ['set_real_ip_from', 'real_ip_header', 'real_ip_recursive']

export function proxyFindings(nginx: HostNginx, rule: ProxyRule | undefined): Finding[] {
  // Only the `server` blocks that apply our rules are checked.
  const { http, serversWithRules: servers } = nginx
  // The parameter `proxy_protocol` applies to all servers that listen on the same address.
  const listens = nginx.servers.flatMap(server => server.listens)
  const withProtocol = new Map(
    listens
      .filter(({ parameters }) => parameters.includes(PROXY_PROTOCOL))
      // The order is reversed so that the map keeps the first `listen` line of each address.
      .reverse()
      .map(listen => [socketKey(listen), listen]),
  )
  const proxyProtocolListenOf = (server: Server): Listen | undefined =>
    server.listens.flatMap(listen => withProtocol.get(socketKey(listen)) ?? [])[0]

  const mistakes = servers.flatMap((server): Mistake[] => {
    const realIp = realIpOf(http, server)
    const listen = proxyProtocolListenOf(server)
    return [
      ...realIpMistakes(realIp, rule),
      ...(rule ? conflictsWithRule(realIp, server, rule) : []),
      ...unusedProxyProtocol(realIp, listen, rule),
      ...linesInLocations(server),
    ]
  })

  const atHttpLevel = realIpOf(http, null)
  if (rule) mistakes.push(...conflictsWithRule(atHttpLevel, null, rule))
  if (rule?.header === PROXY_PROTOCOL && !servers.some(proxyProtocolListenOf))
    mistakes.push(...missingProxyProtocol(servers))

  return mistakes.flatMap(([line, problem, remedy]) =>
    line
      ? findingAt(nginx, line, { topic: 'proxy', problem: `${shown(line)} ${problem}`, remedy })
      : [],
  )
}

function realIpOf(http: Directive, server: Server | null): RealIp {
  const blocks = server ? [server, http] : [http]
  // `inherited` returns the lines of the innermost block that has any.
  const [from = [], header, recursive] = REALIP_DIRECTIVES.map(name => inherited(blocks, name))
  return { from, header: header?.[0], recursive: recursive?.[0] }
}

/** Finds mistakes within the operator's own realip lines. */
function realIpMistakes({ from, header }: RealIp, rule: ProxyRule | undefined): Mistake[] {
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
      `remove it and run "${SET_COMMAND}", or add real_ip_header with the header that your proxy sets`,
    ],
    [
      from.length > 0 || rule ? undefined : header,
      'does nothing without set_real_ip_from, so all visitors have the address of the proxy',
      `remove it and run "${SET_COMMAND}"`,
    ],
    [
      isMisspelt ? header : undefined,
      "makes nginx read only the header's first line, which the client can forge",
      `write ${FORWARDED_FOR}`,
    ],
  ]
}

/**
 * Finds the operator's lines that override the fleet's setting.
 * @param server null for the http level
 */
function conflictsWithRule(realIp: RealIp, server: Directive | null, rule: ProxyRule): Mistake[] {
  const { header, recursive } = realIp
  // At the http level, the operator's `set_real_ip_from` lines add to the fleet's networks. In a
  // `server` block, such lines replace the fleet's networks.
  const inServer = server ? named(server.block, 'set_real_ip_from') : []
  const untrusted = rule.from.find(
    network => !inServer.some(({ args }) => covers(args[0], network)),
  )
  return [
    [
      isSameHeader(header?.args[0] ?? '', rule) ? undefined : header,
      `overrides the fleet's trusted proxies, which use ${rule.header}`,
      'remove it and its set_real_ip_from lines, and run "raft-nginx rules compile"',
    ],
    [
      untrusted === undefined ? undefined : inServer[0],
      `replaces the fleet's trusted proxies in this server, so ${untrusted} is not trusted`,
      'remove these lines, and run "raft-nginx rules compile"',
    ],
    [
      recursive?.args[0] === 'off' && rule.from.length > 1 ? recursive : undefined,
      "makes nginx take a proxy's address for the visitor's if a request passes two trusted proxies",
      'remove it, and run "raft-nginx rules compile"',
    ],
  ]
}

/** False if the operator's line has a host name or `unix:` in place of the network `outer`. */
function covers(outer: string | undefined, inner: string): boolean {
  const network = parsedOrNull(() => parseNetwork(outer ?? ''))
  return network !== null && contains(network, parseNetwork(inner))
}

/**
 * Finds a `listen … proxy_protocol` line whose server does not take the client's address from the
 * PROXY protocol.
 */
function unusedProxyProtocol(
  realIp: RealIp,
  listen: Directive | undefined,
  rule?: ProxyRule,
): Mistake[] {
  if (listen === undefined || (realIp.header?.args[0] ?? rule?.header) === PROXY_PROTOCOL) return []
  const problem = 'gets the address of the visitor, but rules do not use it'
  return [[listen, problem, `run "${SET_COMMAND} NETWORK --proxy-protocol"`]]
}

/**
 * Reports that no server accepts the PROXY protocol. A finding needs a line, so it names the first
 * `listen` line of the first server that has no unix socket.
 */
function missingProxyProtocol(servers: readonly Server[]): Mistake[] {
  const server = servers.find(({ listens }) =>
    listens.every(({ transport }) => transport !== 'unix'),
  )
  const line = server?.listens[0]
  const problem =
    'does not accept the PROXY protocol that the trusted proxies use, nor does any other server with rules'
  return [[line, problem, `add ${PROXY_PROTOCOL} to the listen lines to which the proxies connect`]]
}

/** Reports realip lines in locations, which nginx applies only after the rules have run. */
function linesInLocations(server: Server): Mistake[] {
  return allLocations(server).map(location => [
    childrenOf(location).find(({ name }) => REALIP_DIRECTIVES.includes(name)),
    'in a location comes too late for rules',
    `move it to the server, or run "${SET_COMMAND}"`,
  ])
}
