/**
 * The part of `raft-nginx explain` that finds the real visitor behind a trusted proxy, such as a
 * CDN or a load balancer. If the connection comes from such a proxy, the visitor's address and
 * scheme are taken from the proxy's headers. The predictions must match nginx's realip module, and
 * the configuration that sites/rules/proxies/native.ts writes.
 *
 * The `Visit` is the request, and its `from` is the address that connects. The `World` has the
 * gateway's rules, and the `Trail` collects the steps that the command prints.
 */
import { isIP } from 'node:net'
import { contains, formatNetwork, parseNetwork } from '../model/network.ts'
import {
  PROXY_ID,
  PROXY_PROTOCOL,
  type ProxyRule,
  schemeSourceOf,
} from '../rules/proxies/feature.ts'
import { headerValue, type Visit } from './visit.ts'
import type { Trail, World } from './world.ts'

export interface Visitor {
  /** Null if the user has given no address (`--from`). */
  readonly address: string | null
  readonly scheme: string
  /** The nginx variables that are set for a request from a trusted proxy. */
  readonly variables: Readonly<Record<string, string | undefined>>
}

/** The scheme that each value of a header such as `X-Forwarded-Proto` stands for. */
const SCHEMES: Readonly<Record<string, string>> = {
  https: 'https',
  on: 'https',
  wss: 'https',
  http: 'http',
  off: 'http',
  ws: 'http',
}

/** Returns the visitor of a request, and notes in the printed steps whether a proxy was trusted. */
export function resolveVisitor(world: World, visit: Visit, trail: Trail): Visitor {
  const { from } = visit
  const direct = { address: from, scheme: visit.scheme, variables: {} }
  // There is at most one rule of the kind `proxy`. Its `from` lists the networks of the trusted
  // proxies, and its `header` names the header that has the visitor's address.
  const rule = world.rule('proxy', PROXY_ID)?.rule as ProxyRule | undefined
  if (rule === undefined || from === null) return direct

  const isTrusted = (address: string) =>
    rule.from.some(network => contains(parseNetwork(network), parseNetwork(address)))
  const note = (text: string) =>
    trail.note('proxy', text, { rule: { kind: 'proxy', id: PROXY_ID } })
  if (!isTrusted(from)) {
    if (headerValue(visit, rule.header) !== undefined)
      note(`${from} is not a trusted proxy, so its ${rule.header} is ignored`)
    return direct
  }

  // As with `real_ip_recursive`, go through the addresses from the right, and stop at the first
  // address that is not a trusted proxy.
  const forwardedFor = rule.header === PROXY_PROTOCOL ? '' : (headerValue(visit, rule.header) ?? '')
  let address = from
  for (const entry of forwardedFor.split(/[ ,]+/).reverse().filter(Boolean)) {
    // Remove the brackets and the port, as in `[2001:db8::9]:443` or `203.0.113.9:443`.
    const candidate = entry.replace(/^\[(.*)\](?::\d+)?$|^([\d.]+):\d+$/, '$1$2')
    if (!isTrusted(address) || isIP(candidate) === 0 || candidate.includes('%')) break
    address = formatNetwork(parseNetwork(candidate))
  }

  const scheme = forwardedScheme(rule, visit)
  note(`${from} is a trusted proxy: the visitor is ${address}, by ${scheme}`)

  // `$rn_fh` and `$rn_fp` have the forwarded host and port. `$rn_via` marks a request from a
  // trusted proxy.
  const [rn_fh, rn_fp] = [rule.hostHeader, rule.portHeader].map(
    name => name && headerValue(visit, name),
  )
  return { address, scheme, variables: { rn_fh, rn_fp, rn_via: '1', raft_scheme: scheme } }
}

/** Returns the scheme that the visitor has used to reach the proxy. */
function forwardedScheme(rule: ProxyRule, visit: Visit): string {
  const source = schemeSourceOf(rule)
  // `source` says where the scheme comes from. A value with a hyphen is the name of a header. Any
  // other value is a fixed scheme, or the word `port`, which selects the scheme of the connection.
  if (!source.includes('-')) return SCHEMES[source] ?? visit.scheme

  // Cloudflare's CF-Visitor has JSON such as `{"scheme":"https"}`. In a list such as `http, https`,
  // the last entry counts.
  const value = headerValue(visit, source)?.toLowerCase() ?? ''
  const pattern = /^cf-visitor$/i.test(source) ? /.(https?)./ : /,\s*(https?)$/
  return Object.hasOwn(SCHEMES, value)
    ? `${SCHEMES[value]}`
    : (pattern.exec(value)?.[1] ?? visit.scheme)
}
