/** Decides where a write goes. Pure: runs in nginx and in tests under Node. */

/** The agent's response to `GET /status?brief=1`. */
export interface BriefStatus {
  readonly me: { readonly id: string }
  /**
   * `http`: `host:port` of the leader's agent. `gateway`: base URL of the leader's nginx, null if none is configured.
   */
  readonly leader: {
    readonly id: string
    readonly http: string
    readonly gateway: string | null
  } | null
  /** Whether the agent on this host forwards writes to leaders on other hosts. The field is `relay` on the wire. */
  readonly forwards: boolean
}

export type WriteRoute =
  /** `name`: an upstream in nginx's configuration, or `host:port`. `to`: id of the leader; empty if the receiver finds it */
  | { readonly kind: 'upstream'; readonly name: string; readonly to: string }
  | { readonly kind: 'redirect'; readonly url: string }
  | { readonly kind: 'none'; readonly code: 'AGENT_DOWN' | 'NO_LEADER'; readonly detail: string }

export interface RoutingInput {
  readonly status: BriefStatus
  /** `proxy` or `redirect` */
  readonly mode: string
  /** members that have an upstream in nginx's configuration: `id=host:port`, separated by commas */
  readonly members: string
  /** the request target as received, not decoded */
  readonly target: string
}

export const AGENT_DOWN = 'the agent on this host did not answer'

const ID = /^[A-Za-z0-9._-]{1,64}$/
const HOST_PORT = /^[A-Za-z0-9.:[\]-]+:[0-9]{1,5}$/
const BASE_URL = /^https?:\/\/[A-Za-z0-9._~%:[\]/-]+$/

/**
 * Parses the agent's response; null if it is not valid. Ids and addresses are checked strictly, because they become nginx
 * variables and a Location header, and njs before 1.0.1 does not reject control characters there.
 */
export function parseBriefStatus(status: number, text: string | undefined): BriefStatus | null {
  if (status !== 200 || !text) return null
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch {
    return null
  }
  const me = field(value, 'me')
  const id = field(me, 'id')
  if (typeof id !== 'string') return null
  const leader = field(value, 'leader')
  const forwards = field(value, 'relay') === true
  if (leader === null) return { me: { id }, leader: null, forwards: forwards }
  const leaderId = field(leader, 'id')
  const http = field(leader, 'http')
  if (!matches(ID, leaderId) || !matches(HOST_PORT, http)) return null
  const gateway = field(leader, 'gateway')
  return {
    me: { id },
    leader: { id: leaderId, http, gateway: matches(BASE_URL, gateway) ? gateway : null },
    forwards: forwards,
  }
}

export function routeWrite(input: RoutingInput): WriteRoute {
  const status = input.status
  const leader = status.leader
  // The agent holds the write until the election is over. Then it applies it, or answers 421 if another node leads.
  if (!leader) return upstream('raft_local', '')
  if (leader.id === status.me.id) return upstream('raft_local', leader.id)
  // Without a public URL of the leader's gateway a redirect is impossible, so the write is forwarded.
  if (input.mode === 'redirect' && leader.gateway) {
    return { kind: 'redirect', url: leader.gateway.replace(/\/+$/, '') + input.target }
  }
  if (status.forwards) return upstream('raft_forwarder', leader.id)
  const rendered = `,${input.members},`.indexOf(`,${leader.id}=${leader.http},`) >= 0
  // A leader that joined or moved after the configuration was rendered is reached by its address, without keepalive.
  return upstream(rendered ? `raft_to_${leader.id}` : leader.http, leader.id)
}

/**
 * Where a write goes that the agent on this host has refused with 421, if that agent forwards writes.
 * @param node `X-Raft-Node` of its response
 * @param leader `X-Raft-Leader` of its response
 * @returns null if they name no other node
 */
export function routeByRefusal(node: unknown, leader: unknown): WriteRoute | null {
  return matches(ID, leader) && leader !== node ? upstream('raft_forwarder', leader) : null
}

/** Where a write goes while the agent on this host is down. @param status the relay's response; null: it reaches no agent */
export function routeByRelay(status: BriefStatus | null): WriteRoute {
  if (!status) return { kind: 'none', code: 'AGENT_DOWN', detail: AGENT_DOWN }
  // The relay follows a change of leader by itself.
  if (status.leader) return upstream('raft_via_relay', '')
  const detail = 'the cluster has no leader at the moment; nothing was changed. Try again'
  return { kind: 'none', code: 'NO_LEADER', detail: detail }
}

/** How long a request may wait, ms: `limitMs`, or less if its header `Prefer` has `wait=<seconds>` (RFC 7240). */
export function waitLimit(limitMs: number, prefer: string | undefined): number {
  const match = /(?:^|,)\s*wait\s*=\s*"?([0-9]+)"?\s*(?:[,;]|$)/i.exec(prefer || '')
  return match ? Math.min(limitMs, Number(match[1]) * 1000) : limitMs
}

function upstream(name: string, to: string): WriteRoute {
  return { kind: 'upstream', name: name, to: to }
}

/**
 * Whether the last attempt sent no byte of the request, so that it is safe to repeat.
 * @param bytesSent nginx's `$upstream_bytes_sent`, one number for each attempt. Example: `246 : 0` = the first agent
 * answered 421, the second refused the connection. Empty at the end: the host name did not resolve, so nothing was
 * sent.
 */
export function wasNotSent(bytesSent: string | undefined): boolean {
  const parts = (bytesSent || '').split(/[,:]/)
  const last = (parts[parts.length - 1] || '').trim()
  return last === '' || last === '0'
}

function field(value: unknown, name: string): unknown {
  if (typeof value !== 'object' || value === null) return undefined
  return (value as Record<string, unknown>)[name]
}

function matches(pattern: RegExp, value: unknown): value is string {
  return typeof value === 'string' && pattern.test(value)
}
