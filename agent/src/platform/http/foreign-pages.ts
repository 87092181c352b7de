/**
 * Protects against web pages of strangers. A browser sends some requests, `POST` among them, to any server without asking
 * it first, so a page on the internet could write to a cluster that only its reader's computer reaches:
 *
 *     https://evil.example  ─►  browser of an employee  ─►  POST http://10.0.0.1:8185/v1/cluster/members
 *
 * Two rules, for requests of browsers only; other programs do not send these headers:
 *
 * - A page of another origin must not write. `Sec-Fetch-Site` tells, or `Origin` compared with `Host`. It may send reads,
 *   since the browser does not show it the responses. `cors.ts` lifts both for the origins that operators allow.
 * - Over plain HTTP, `Host` must be a name of this cluster, also for a read. Otherwise the owner of `evil.example` could point that name at
 *   this server after the page has loaded (DNS rebinding): page and server then have the same origin.
 *
 * The second rule is not needed if `Sec-Fetch-Site` is present: browsers send it only over TLS, where the certificate proves
 * the name, and to `localhost`, which nobody can point elsewhere. A page cannot set or remove this header.
 * A gateway adds the header for its own `server_name`, which agents do not know (`$raft_site`).
 */
import { isIPv4 } from 'node:net'
import { parseHostPort } from '../../lib/os/sockets.ts'
import type { MemberStatus } from '../../store/api/node-api.ts'
import type { IncomingRequest } from './body.ts'
import type { BrowserHeaders } from './head.ts'
import { quote, type Refusal, refuse } from './reply.ts'

/** What operators allow, from the settings `server.allowed_origins` and `server.allowed_hosts`. `*` allows all. */
export interface AllowedPages {
  /** such as `https://admin.example` */
  readonly origins: readonly string[]
  /** further names of this cluster, without port; `*.kv.example` stands for all names below `kv.example` */
  readonly hosts: readonly string[]
}

interface Cluster {
  readonly allowed: AllowedPages
  readonly members: readonly Pick<MemberStatus, 'address' | 'gateway'>[]
}

const SAFE_METHODS: ReadonlySet<string> = new Set(['GET', 'HEAD', 'OPTIONS'])

/** Refuses writes of foreign pages, and requests for names that may belong to somebody else. */
export function checkPage(
  { allowed, members }: Cluster,
  { method = '' }: Pick<IncomingRequest, 'method'>,
  headers: BrowserHeaders,
): Refusal | null {
  const { site, origin, host } = headers
  if (origin !== null && isAllowedOrigin({ allowed, members }, origin)) return null
  if (!isSameOrigin(headers)) return SAFE_METHODS.has(method) ? null : foreignPage(origin)
  if (site !== null) return null
  const hosts = [
    ...allowed.hosts,
    ...members.map(({ address }) => parseHostPort(address)?.host ?? ''),
    ...gatewaysOf(members).map(url => url.hostname),
  ]
  const name = host.replace(/:[0-9]+$/, '').replace(/\.$/, '')
  return isLocalName(name.toLowerCase()) || isListed(hosts, name) || isBelow(hosts, name)
    ? null
    : unknownHost(host)
}

/** Whether pages of this origin may read and write. */
export function isAllowedOrigin({ allowed, members }: Cluster, origin: string): boolean {
  // In write mode `redirect` the page of one gateway writes through another one. Other pages cannot follow that redirect: if
  // the server that redirects is of another origin than the page, browsers send `Origin: null` to the next one (Fetch standard).
  const gateways = gatewaysOf(members).map(url => url.origin)
  return isListed([...allowed.origins, ...gateways], origin)
}

function gatewaysOf(members: Cluster['members']): URL[] {
  return members.flatMap(({ gateway }) => (gateway ? [new URL(gateway)] : []))
}

export function isSameOrigin({ site, origin, host }: BrowserHeaders): boolean {
  if (site !== null) return site === 'same-origin' || site === 'none'
  return origin === null || origin.replace(/^https?:\/\//, '') === host.toLowerCase()
}

/** Names that nobody can register: addresses, names without a dot, and domains reserved for local networks. */
function isLocalName(name: string): boolean {
  if (isIPv4(name) || name.startsWith('[') || !name.includes('.')) return true
  return /\.(?:localhost|local|internal|home\.arpa)$/.test(name)
}

function isListed(list: readonly string[], text: string): boolean {
  return list.some(each => each === '*' || each.toLowerCase() === text.toLowerCase())
}

/** Whether an entry such as `*.kv.example` covers the name. */
function isBelow(hosts: readonly string[], name: string): boolean {
  const lower = name.toLowerCase()
  return hosts.some(host => host.startsWith('*.') && lower.endsWith(host.slice(1).toLowerCase()))
}

function foreignPage(origin: string | null): Refusal {
  const page = origin === null ? 'another site' : quote(origin)
  const detail = `a web page of ${page} is not allowed to make changes here; to allow that, add its origin to the setting server.allowed_origins`
  return refuse(403, 'FOREIGN_PAGE', detail)
}

function unknownHost(host: string): Refusal {
  const detail = `browsers cannot use the name ${quote(host)}, because of the risk of DNS rebinding; if the name is yours, add it to the setting server.allowed_hosts`
  return refuse(403, 'UNKNOWN_HOST', detail)
}
