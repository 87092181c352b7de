/**
 * Serves certificates and ACME challenges from the zone `raft_certificates`, which the agent fills:
 *
 *     host www.shop.example   name of its certificate; also for `*.shop.example`
 *     pair shop.example       chain|private key, in one row so that a renewal replaces both at once
 *     token TOKEN             answer to an HTTP-01 challenge
 *     account                 thumbprint of the account key
 *     #current                when the agent last had contact with the leader, Unix ms
 *     #complete               the agent has sent all rows
 *
 * The compiled table stands in for a zone that is absent or incomplete. It has `host`, `account`, and `chain NAME`;
 * the private keys are in the generation's script `raft_keys`.
 */

import { tableRow } from '../rules/table.ts'

declare const raft_keys: ((name: string) => string | undefined) | undefined

const UNKNOWN = 'there is no such challenge\n'

function liveRow(key: string): string {
  return (ngx.shared?.raft_certificates as NgxSharedDict<string> | undefined)?.get(key) || ''
}

function compiledRow(r: NginxHTTPRequest, key: string): string {
  return tableRow(r, 'rn_certs', key) || ''
}

function row(r: NginxHTTPRequest, key: string): string {
  return liveRow(key) || (liveRow('#complete') ? '' : compiledRow(r, key))
}

function pairFor(r: NginxHTTPRequest, given: string | undefined): string {
  const lower = (given || '').toLowerCase()
  const host = lower[lower.length - 1] === '.' ? lower.slice(0, -1) : lower
  const name = row(r, `host ${host}`) || row(r, `host ${host.replace(/^[^.]+/, '*')}`)
  // An agent without its key file fills in the hosts, but no pairs.
  return name && (liveRow(`pair ${name}`) || compiledPair(r, name))
}

function compiledPair(r: NginxHTTPRequest, name: string): string {
  const key = typeof raft_keys === 'function' && raft_keys(name)
  return key ? `${compiledRow(r, `chain ${name}`)}|${key}` : ''
}

/** `$raft_certificate`. The key has a variable of its own, because nginx logs a certificate that it cannot load. */
export function chain(r: NginxHTTPRequest): string {
  // A page with server side includes can print any variable. Only a handshake comes before the first request.
  if (r.variables.connection_requests !== '0') return ''
  const pair = pairFor(r, r.variables.ssl_server_name) || pairFor(r, r.variables.server_name)
  // `split` would try each position of the chain; the key is shorter.
  const cut = pair.lastIndexOf('|')
  r.variables.raft_certificate_key = pair.slice(cut + 1)
  return cut > 0 ? pair.slice(0, cut) : 'raft-nginx has no certificate for this name'
}

/**
 * A gateway that is cut off does not learn new tokens, and would fail every validation that reaches it. So it computes
 * the response (RFC 8555, 8.1), which is of use only to the holder of the account key.
 */
function responseTo(r: NginxHTTPRequest): string {
  const cutOffMs = 500
  const token = r.uri.slice('/.well-known/acme-challenge/'.length)
  const isCutOff = Math.abs(Date.now() - Number(liveRow('#current'))) > cutOffMs
  const account = isCutOff && /^[\w-]{1,128}$/.test(token) && row(r, 'account')
  return liveRow(`token ${token}`) || (account ? `${token}.${account}` : '')
}

export function challenge(r: NginxHTTPRequest): void {
  const answer = responseTo(r)
  // Only a status without a body reaches the error_page of acme-site.conf.
  if (!answer && r.variables.rn_site && r.variables.rn_ax === '') {
    r.return(404)
    return
  }
  setHeaders(r)
  r.return(answer ? 200 : 404, answer || UNKNOWN)
}

/**
 * Where a challenge goes in a plain site: see agent/src/sites/compiler/rules/site-gate.ts. A request that has passed a rule only as a
 * challenge must not reach the site. Without shared memory, acme-site.conf asks the agent.
 */
export function route(r: NginxHTTPRequest): string {
  if (!ngx.shared?.raft_certificates) return ''
  const answer = responseTo(r)
  if (!answer && r.variables.rn_ax === '') return r.uri
  setHeaders(r)
  r.variables.raft_verdict = answer ? '200' : '404'
  r.variables.raft_location = answer || UNKNOWN
  return 'raft-gate'
}

function setHeaders(r: NginxHTTPRequest): void {
  r.headersOut['Content-Type'] = 'text/plain'
  r.headersOut['Cache-Control'] = 'no-store'
}
