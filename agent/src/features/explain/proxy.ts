/** What nginx's realip module and the lines of features/proxies/native.ts make of a request. */
import { isIP } from 'node:net'
import { contains, formatNetwork, parseNetwork } from '../../model/network.ts'
import { PROXY_ID, PROXY_PROTOCOL, type ProxyRule, schemeOf } from '../proxies/feature.ts'
import { headerValue, type Visit } from './visit.ts'
import type { Trail, World } from './world.ts'

export interface Visitor {
  /** Null if the query gives no address. */
  readonly address: string | null
  readonly scheme: string
  readonly variables: Readonly<Record<string, string | undefined>>
}

const SCHEMES: Readonly<Record<string, string>> = {
  https: 'https',
  on: 'https',
  wss: 'https',
  http: 'http',
  off: 'http',
  ws: 'http',
}

export function visitorOf(world: World, visit: Visit, trail: Trail): Visitor {
  const { from } = visit
  const direct = { address: from, scheme: visit.scheme, variables: {} }
  const rule = world.rule('proxy', PROXY_ID)?.rule as ProxyRule | undefined
  if (rule === undefined || from === null) return direct
  const isTrusted = (address: string) =>
    rule.from.some(network => contains(parseNetwork(network), parseNetwork(address)))
  const marks = { rule: { kind: 'proxy', id: PROXY_ID } }
  if (!isTrusted(from)) {
    if (headerValue(visit, rule.header) !== undefined)
      trail.note('proxy', `${from} is not a trusted proxy, so its ${rule.header} is ignored`, marks)
    return direct
  }
  const told = rule.header === PROXY_PROTOCOL ? '' : (headerValue(visit, rule.header) ?? '')
  let address = from
  for (const word of told.split(/[ ,]+/).reverse().filter(Boolean)) {
    const bare = word.replace(/^\[(.*)\](?::\d+)?$|^([\d.]+):\d+$/, '$1$2')
    if (!isTrusted(address) || isIP(bare) === 0 || bare.includes('%')) break
    address = formatNetwork(parseNetwork(bare))
  }
  const scheme = schemeBy(rule, visit)
  trail.note('proxy', `${from} is a trusted proxy: the visitor is ${address}, by ${scheme}`, marks)
  const [rn_fh, rn_fp] = [rule.hostHeader, rule.portHeader].map(
    name => name && headerValue(visit, name),
  )
  return { address, scheme, variables: { rn_fh, rn_fp, rn_via: '1', raft_scheme: scheme } }
}

function schemeBy(rule: ProxyRule, visit: Visit): string {
  const source = schemeOf(rule)
  if (!source.includes('-')) return SCHEMES[source] ?? visit.scheme
  const value = headerValue(visit, source)?.toLowerCase() ?? ''
  const listed = /^cf-visitor$/i.test(source) ? /.(https?)./ : /,\s*(https?)$/
  return Object.hasOwn(SCHEMES, value)
    ? `${SCHEMES[value]}`
    : (listed.exec(value)?.[1] ?? visit.scheme)
}
