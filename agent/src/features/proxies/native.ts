/**
 * The trusted proxies as lines at http level. nginx's realip module replaces `$remote_addr`; the other lines define the
 * variables for the visitor's URL anew (rules-http.conf). nginx computes those only where they are read.
 * No expression here has a group: nginx would put it into the `$1` of the operator's line.
 *
 *     $rn_via    1: one of the fleet's proxies has sent the request. own: one that the operator's own lines trust
 */
import type { NativePart, OwnRealIp } from '../../model/rules/compiled.ts'
import { variableOf } from '../../model/rules/kind.ts'
import { type ProxyRule, schemeOf } from './schema.ts'

export function nativeProxies(given: ProxyRule | undefined, own: OwnRealIp = {}): NativePart {
  // Our proxies with the operator's header would let clients choose their address. audit.ts names the line.
  const rule = own.header === undefined || isSameHeader(own.header, given) ? given : undefined
  if (rule === undefined && !own.hasNetworks) return { rows: [] }
  const schemes = `${rule ? '1 $rn_fs; ' : ''}${own.hasNetworks ? 'own $rn_os; ' : ''}`
  const lines = [
    ...(own.hasNetworks ? ownLines(rule ? 'rn_own' : 'rn_via') : []),
    ...(rule ? fleetLines(rule, own) : []),
    `map $rn_via $raft_scheme { ${schemes}default $scheme; }`,
    'map $rn_via $raft_origin { "" ""; default $raft_scheme://$raft_authority; }',
  ]
  return { text: `${lines.join('\n')}\n`, rows: [] }
}

export function isSameHeader(header: string, rule: ProxyRule | undefined): boolean {
  return header.toLowerCase() === rule?.header.toLowerCase()
}

function headerValue(name: string): string {
  return `$${variableOf(`header:${name}`)}`
}

/** Of a list, only the last item is from the nearest proxy. */
function schemeIn(header: string, variable: string, otherwise: string): string {
  const words = 'https https; http http; on https; off http; wss https; ws http;'
  const lists = '"~*,\\s*https$" https; "~*,\\s*http$" http;'
  // Cloudflare's header is JSON.
  const json = /^cf-visitor$/i.test(header) ? ' ~.https. https; ~.http. http;' : ''
  return `map ${headerValue(header)} $${variable} { ${words} ${lists}${json} default ${otherwise}; }`
}

/**
 * An address that realip has taken from a header has no port. Nor has the client of a unix socket. With the PROXY protocol,
 * all headers are the client's own.
 */
function ownLines(variable: string): string[] {
  return [
    schemeIn('X-Forwarded-Proto', 'rn_os', '""'),
    'map $remote_addr $rn_ip { unix: ""; default own; }',
    `map $rn_os$proxy_protocol_addr$remote_port $${variable} { http $rn_ip; https $rn_ip; }`,
  ]
}

function fleetLines(rule: ProxyRule, own: OwnRealIp): string[] {
  const from = [...new Set(rule.from)]
  const trusted = from.map(network => `${network} 1;\n`).join('')
  // njs/src/rules/handlers/host-and-port.ts reads these.
  const headers = Object.entries({ rn_fh: rule.hostHeader, rn_fp: rule.portHeader })
  return [
    `# Beside the lines of the servers: ${own.digest ?? 'none'}`,
    ...from.map(network => `set_real_ip_from ${network};`),
    // A second one of these at http level would stop nginx.
    ...(own.header === undefined ? [`real_ip_header ${rule.header};`] : []),
    ...(own.hasRecursive ? [] : ['real_ip_recursive on;']),
    `geo $realip_remote_addr $${own.hasNetworks ? 'rn_ft' : 'rn_via'} {\n${trusted}}`,
    ...(own.hasNetworks ? ['map $rn_ft $rn_via { 1 1; default $rn_own; }'] : []),
    schemeLine(schemeOf(rule)),
    ...headers.flatMap(([variable, name]) =>
      name ? `map $rn_via $${variable} { 1 ${headerValue(name)}; }` : [],
    ),
  ]
}

function schemeLine(scheme: string): string {
  if (scheme === 'port')
    return 'map $proxy_protocol_server_port $rn_fs { 443 https; default $scheme; }'
  if (scheme.includes('-')) return schemeIn(scheme, 'rn_fs', '$scheme')
  return `js_var $rn_fs ${scheme === 'own' ? '$scheme' : scheme};`
}
