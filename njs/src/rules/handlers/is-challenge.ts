import { tableRow } from '../table.ts'

/**
 * Whether the request fetches an ACME challenge, and nothing else. Certificates must be renewed even while a site is closed or
 * has moved, or the CA's network is banned. agent/src/sites/compiler/audit/challenges.ts finds the servers in which such a
 * request cannot reach the application.
 */
export default function isChallenge(r: NginxHTTPRequest): boolean {
  const variables = r.variables
  const target = variables.request_uri as string
  if (!/^\/\.well-known\/acme-challenge\/[\w-]{1,128}$/.test(target) || r.uri !== target)
    return false
  if (r.method !== 'GET' && r.method !== 'HEAD') return false
  // A site passes unknown challenges on to its backends, but not those with this mark: see acme-site.conf.
  variables.rn_ax = 'exempt'
  if (variables.rn_site) return true
  if (variables.raft_built) {
    const row = `#acme ${variables.server_port}`
    const isSafe = (name: string) => tableRow(r, 'raft_row', name) !== undefined
    if (isSafe(row) || isSafe(`${row} ${variables.server_name}`)) return true
    if (variables.raft_behind?.[0] !== '*') return false
  }
  // The generation is missing, or may not know this server yet. Only the CA knows the token of a running order.
  const certificates = ngx.shared?.raft_certificates as NgxSharedDict<string> | undefined
  return certificates?.has(`token ${target.slice(target.lastIndexOf('/') + 1)}`) === true
}
