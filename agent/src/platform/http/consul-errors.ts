import { type Head, isOtherPlace } from './head.ts'
import { NO_LEADER_DETAILS, OUTCOME_PROBLEMS, type Refusal, type Reply, refuse } from './reply.ts'

/** The part of a request target that decides whether it is Consul's. */
export interface ConsulTarget {
  readonly path: string
  readonly query: ReadonlyMap<string, string>
}

/** First path segments of Consul's HTTP API. `nginx/conf.d` has the same list. */
export const CONSUL_PATHS =
  /^\/v1\/(?:acl|agent|catalog|config|connect|coordinate|discovery-chain|event|exported-services|health|imported-services|internal|kv|namespace|namespaces|operator|partition|partitions|peering|peerings|query|session|snapshot|status|txn)(?:\/|$)/

/** The name under which this cluster answers; Consul's own default. */
export const DATACENTER = 'dc1'

const ENTERPRISE_PARAMETERS = { ns: 'Namespaces', partition: 'Partitions' } as const
const ENTERPRISE_HEADERS = {
  'X-Consul-Namespace': 'Namespaces',
  'X-Consul-Partition': 'Partitions',
} as const

/** Refuses a request for another data center, namespace or partition: its write must not land here. */
export function checkPlace(
  { path, query }: ConsulTarget,
  { enterprise }: Pick<Head, 'enterprise'>,
): Refusal | null {
  if ((query.size === 0 && enterprise === null) || !CONSUL_PATHS.test(path)) return null
  if (enterprise !== null) {
    return enterpriseOnly(`header: "${enterprise}"`, ENTERPRISE_HEADERS[enterprise])
  }
  const datacenter = query.get('dc') || DATACENTER
  if (datacenter.toLowerCase() !== DATACENTER) {
    return refuse(500, 'NO_DATACENTER', 'No path to datacenter')
  }
  for (const [name, feature] of Object.entries(ENTERPRISE_PARAMETERS)) {
    if (isOtherPlace(query.get(name))) return enterpriseOnly(`query parameter: "${name}"`, feature)
  }
  return null
}

function enterpriseOnly(what: string, feature: string): Refusal {
  return refuse(
    400,
    'NOT_SUPPORTED',
    `Invalid ${what} - ${feature} are a Consul Enterprise feature`,
  )
}

/** Consul answers 403 where HTTP asks for 401, and has words of its own for a value that is too large. */
export function consulRefusal(refusal: Refusal, path: string, valueBytesMax: number): Refusal {
  if (refusal.code === 'BODY_TOO_LARGE' && path.startsWith('/v1/kv/')) {
    return valueTooLarge(valueBytesMax)
  }
  if (refusal.status !== 401) return refusal
  const detail = refusal.code === 'BAD_TOKEN' ? 'ACL not found' : refusal.detail
  return { ...refusal, status: 403, detail, challenge: false }
}

/** Vault looks for these words. */
export function valueTooLarge(bytesMax: number): Refusal {
  return refuse(413, 'VALUE_TOO_LARGE', `Value exceeds ${bytesMax} byte limit`)
}

/** What Consul's servers say; some clients look for these words. */
const LINES: ReadonlyMap<unknown, string> = new Map([
  ...NO_LEADER_DETAILS.map(detail => [detail, 'No cluster leader'] as const),
  [OUTCOME_PROBLEMS.unknown.detail, 'leadership lost while committing log'],
])

/**
 * The response to a Consul client instead of a 503 or 504: its libraries repeat a request after a 500 only. Requests with
 * a header or parameter that only this API defines get the precise status.
 */
export function forConsulClient(
  reply: Reply,
  { path, query }: ConsulTarget,
  { idempotencyKey, minIndex }: Pick<Head, 'idempotencyKey' | 'minIndex'>,
): Reply {
  if (reply.status !== 503 && reply.status !== 504) return reply
  const isOwn = idempotencyKey !== null || minIndex !== null || query.has('max_stale')
  if (isOwn || !CONSUL_PATHS.test(path)) return reply
  const body = LINES.get(reply.body) ?? reply.body
  const { 'Retry-After': _, ...headers } = reply.headers
  headers['Content-Length'] = String(Buffer.byteLength(body))
  return { status: 500, headers, body }
}
