import { type Buckets, charge, recordUsage } from './bucket.ts'

/**
 * Charges the one limit that a generation has for all requests: agent/src/features/limits/native.ts defines its variables.
 * @returns empty if the request passes; `1` if nothing was charged, and the whole step must decide
 */
export default function chargeOnlyLimit(r: NginxHTTPRequest): string {
  const variables = r.variables
  const zones = ngx.shared
  const buckets = zones?.raft_limits as unknown as Buckets | undefined
  if (buckets === undefined) return '1'
  let key = variables.raft_bucket as string
  if (key.indexOf(':') > 0) {
    if (key.indexOf('.') > 0 || key.endsWith('unix:')) return '1'
    key = key.slice(0, 16) + (r.rawVariables.binary_remote_addr as Buffer).toString('hex', 0, 8)
  }
  const rate = [+(variables.raft_cost as string), +(variables.raft_capacity as string)] as const
  if (charge(buckets, key, rate, Date.now()) > rate[1]) return '1'
  recordUsage(zones.raft_limit_usage as NgxSharedDict<number>, key, rate)
  return ''
}
