/**
 * Handlers for writes that nginx's configuration cannot route by itself.
 *
 *   PUT /v1/kv/a
 *     @raft_write looks at the heartbeat files of the agent on this host
 *       they show the way, body length is known -> @raft_forward, without njs
 *       otherwise -> write() asks the agent who leads -> @raft_forward, or 307 to the leader's gateway
 *       the agent is down or silent -> write() asks the relay instead -> @raft_forward
 *     @raft_forward sends the write to the leader
 *       421, not the leader any more -> relearn(): asks again, forwards once more, three times at most
 *       no response -> lost(): forwards once more if no byte was sent or the write has an Idempotency-Key, else 504
 *
 * A write without such a key must never be sent again if it may have reached an agent: it could be committed twice.
 * Example: the leader commits `counter = 5` and its host loses power before it answers. Another client then writes 6.
 * If nginx repeated the first write now, it would overwrite 6 with 5.
 */

import { type Attempts, lostAttempts, mayRepeatMachineRead } from './machine-read.ts'
import {
  AGENT_DOWN,
  type BriefStatus,
  parseBriefStatus,
  routeByRefusal,
  routeByRelay,
  routeWrite,
  type WriteRoute,
  waitLimit,
  wasNotSent,
} from './write-route.ts'

const TITLES: Record<number, string> = {
  500: 'Internal Server Error',
  503: 'Service Unavailable',
  504: 'Gateway Timeout',
}

/** An error that nginx answers itself, in the same form as the agents (RFC 9457). */
export interface Problem {
  /** 503: the write was not applied. 504: it may or may not have been applied. 500: do not repeat the read. */
  readonly status: 500 | 503 | 504
  readonly code: 'INTERNAL' | 'NO_LEADER' | 'AGENT_DOWN' | 'COMMIT_UNKNOWN'
  readonly detail: string
}

/**
 * Whether to answer as Consul's servers do: 500 with one line, since its clients repeat a request after no other status.
 * The agents decide in the same way.
 */
function isForConsul(r: NginxHTTPRequest): boolean {
  return (
    r.variables.raft_uri === 'v1' &&
    r.headersIn['Idempotency-Key'] === undefined &&
    r.headersIn['X-Raft-Min-Index'] === undefined &&
    r.variables.arg_max_stale === undefined
  )
}

/** Lets a page of an allowed origin see this response. */
function allowPage(r: NginxHTTPRequest): void {
  const page = r.variables.raft_page
  if (page) r.headersOut['Access-Control-Allow-Origin'] = page
}

function sendProblem(r: NginxHTTPRequest, problem: Problem): void {
  const retryable = problem.status === 503
  allowPage(r)
  r.headersOut['Cache-Control'] = 'no-store'
  r.headersOut['X-Raft-Served-By'] = 'nginx'
  if (isForConsul(r)) {
    r.headersOut['Content-Type'] = 'text/plain; charset=utf-8'
    r.return(500, retryable ? 'No cluster leader' : 'leadership lost while committing log')
    return
  }
  r.headersOut['Content-Type'] = 'application/problem+json'
  if (retryable) r.headersOut['Retry-After'] = '1'
  const body = {
    type: 'about:blank',
    title: TITLES[problem.status],
    status: problem.status,
    code: problem.code,
    detail: problem.detail,
    leader: null,
    retryable: retryable,
  }
  r.return(problem.status, `${JSON.stringify(body)}\n`)
}

const AGENT_STATUS = '/_raft/status_fresh'
const RELAY_STATUS = '/_raft/status_relay'

/**
 * Routes a write if the configuration cannot: in redirect mode, with no known leader, with a leader that has no
 * upstream, or with a body of unknown length.
 */
async function write(r: NginxHTTPRequest): Promise<void> {
  await route(r, r.variables.raft_write_mode || 'proxy', '')
}

/** The agent answered 421: it is not the leader and has not applied the write. Asks for the leader again. */
async function relearn(r: NginxHTTPRequest): Promise<void> {
  const named = routeToNamedLeader(r)
  if (named && countReroute(r)) {
    follow(r, named)
    return
  }
  await routeAgain(
    r,
    'the leader changed again while the write was forwarded; the write was not applied',
  )
}

/** After an election the agent refuses all writes that have waited for it. Thousands of subrequests at once could time out. */
function routeToNamedLeader(r: NginxHTTPRequest): WriteRoute | null {
  const variables = r.variables
  if (!variables.raft_forwards || variables.raft_upstream !== 'raft_local') return null
  if (variables.raft_in_doubt) return null
  return routeByRefusal(variables.upstream_http_x_raft_node, variables.upstream_http_x_raft_leader)
}

/**
 * A forwarded write got no response. It is repeated if no byte of it was sent, or if its Idempotency-Key makes it take effect
 * once. Otherwise only the client can know whether repeating it is safe.
 */
async function lost(r: NginxHTTPRequest): Promise<void> {
  if (!wasNotSent(r.variables.upstream_bytes_sent)) {
    if (!r.headersIn['Idempotency-Key']) {
      sendUnknown(r)
      return
    }
    r.variables.raft_in_doubt = '1'
  }
  await routeAgain(r, 'cannot connect to the leader; the write was not applied')
}

function sendUnknown(r: NginxHTTPRequest): void {
  const detail =
    'the leader did not answer: the write may or may not have been applied. Repeat it with its Idempotency-Key, or read the key first'
  sendProblem(r, { status: 504, code: 'COMMIT_UNKNOWN', detail: detail })
}

/** 503 promises that the write was not applied, so a write in doubt gets 504 instead. */
function giveUp(r: NginxHTTPRequest, code: Problem['code'], detail: string): void {
  if (r.variables.raft_in_doubt) sendUnknown(r)
  else sendProblem(r, { status: 503, code: code, detail: detail })
}

/**
 * Neither the agent on this host nor the relay has answered a read. Sends it again once one of them can. The agent may have
 * held a blocking query for minutes before, so the wait begins now.
 */
async function awaitAgent(r: NginxHTTPRequest): Promise<void> {
  const begin = ageOf(r)
  if (!mayRepeatRead(r)) {
    agentDown(r)
    return
  }
  let upstream = await answeringUpstream(r)
  while (!upstream) {
    if (r.variables.raft_fallback || !mayWait(r, begin, 1)) {
      agentDown(r)
      return
    }
    await pause(r, begin)
    upstream = await answeringUpstream(r)
  }
  if (r.variables.raft_min_index) r.variables.raft_reread_index = r.variables.raft_min_index
  if (r.variables.raft_for_module) repeatMachineRead(r, upstream)
  else r.internalRedirect('@raft_reread')
}

/** Empty if neither the agent on this host nor the relay answers. A state machine's read avoids the agent that has just lost it. */
async function answeringUpstream(r: NginxHTTPRequest): Promise<string> {
  const avoidsAgent = !!r.variables.raft_for_module && lostAttempts(attemptsOf(r)).length > 0
  if (avoidsAgent && (await askRelay(r))) return 'raft_via_relay'
  if (await askStatus(r, AGENT_STATUS)) return 'raft_local'
  return !avoidsAgent && (await askRelay(r)) ? 'raft_via_relay' : ''
}

/** Tells the next agent if the read may have run, so that its route runs no command twice. */
function repeatMachineRead(r: NginxHTTPRequest, upstream: string): void {
  if (lostAttempts(attemptsOf(r)).length > 0) r.variables.raft_repeated = '1'
  r.variables.raft_upstream = upstream
  r.internalRedirect('@raft_module_reread')
}

/** Not a health check, which is about the agent on this host, nor a read that has used up its timeout. */
function mayRepeatRead(r: NginxHTTPRequest): boolean {
  if (r.variables.raft_for_module && !mayRepeatMachineRead(attemptsOf(r))) return false
  const isWatch = /^\/v1\/watch(?:\?|$)/.test(r.variables.request_uri || '')
  const hasTimedOut = (r.variables.upstream_status || '').includes('504')
  return (isWatch || !!r.variables.raft_uri) && !hasTimedOut && countReroute(r)
}

function attemptsOf(r: NginxHTTPRequest): Attempts {
  return {
    addresses: r.variables.upstream_addr || '',
    statuses: r.variables.upstream_status || '',
    bytesSent: r.variables.upstream_bytes_sent || '',
    seconds: r.variables.upstream_response_time || '',
  }
}

/**
 * Whether the client is a browser's `EventSource`, or a library like it. It connects again after a stream has ended, but
 * never after another status than 200.
 */
function isEventSource(r: NginxHTTPRequest): boolean {
  // This is an access check with its visitor's headers, and 200 would admit that visitor.
  if (r.headersIn['X-Original-URI'] !== undefined) return false
  const accept = r.headersIn.Accept || ''
  const cache = r.headersIn['Cache-Control'] || ''
  return accept.includes('text/event-stream') && cache.includes('no-cache')
}

/** Lets nginx's memory answer a read that accepts an older value, once: see edge.ts. Returns false for other reads. */
function fallBackToMemory(r: NginxHTTPRequest): boolean {
  const location = r.variables.raft_fallback
  if (!location || location === 'used') return false
  r.variables.raft_fallback = 'used'
  r.internalRedirect(location)
  return true
}

const MACHINE_READ_LOST =
  'an agent ended or hung while it had this read. The read may be the cause, so it is not sent to further agents; see the logs of the agents'

/** A read got no response from the agent on this host. */
function agentDown(r: NginxHTTPRequest): void {
  // A route that may have written has sent the read, by X-Accel-Redirect.
  if (r.variables.raft_in_doubt) {
    sendUnknown(r)
    return
  }
  // After a 503, clients and load balancers would take the read to the next gateway.
  if (r.variables.raft_for_module && lostAttempts(attemptsOf(r)).length > 0) {
    sendProblem(r, { status: 500, code: 'INTERNAL', detail: MACHINE_READ_LOST })
    return
  }
  if (fallBackToMemory(r)) return
  if (isEventSource(r)) {
    // An `auth_request` may ask a machine, and must get no 200. A closed connection makes a browser try again too.
    if (r.uri.startsWith('/fsm/')) {
      closeConnection(r)
      return
    }
    allowPage(r)
    r.headersOut['Content-Type'] = 'text/event-stream'
    r.headersOut['Cache-Control'] = 'no-store'
    r.return(200, 'retry: 2000\n\n')
    return
  }
  sendProblem(r, { status: 503, code: 'AGENT_DOWN', detail: AGENT_DOWN })
}

/**
 * Ends a request without a response. A site with `--to :8100` would turn that into 502, so it is told to close its visitor's
 * connection: see pool-retry.ts. A proxy on another host may have further gateways, and tries them after a closed connection.
 */
function closeConnection(r: NginxHTTPRequest): void {
  const peer = r.variables.realip_remote_addr || r.remoteAddress
  const isFromThisHost = peer === r.variables.server_addr || peer.startsWith('127.')
  // A client can forge this header, so neither response may be a success.
  if (!isFromThisHost || r.headersIn['X-Forwarded-Host'] === undefined) {
    r.return(444)
    return
  }
  r.headersOut['X-Accel-Redirect'] = '@raft_pool_failed'
  r.headersOut['X-Raft-Close'] = '1'
  sendProblem(r, { status: 503, code: 'AGENT_DOWN', detail: AGENT_DOWN })
}

/**
 * How often a request is routed again: during an election the old leader, this host's agent and a new leader that is followed
 * by another one may refuse it in turn. Each time takes two internal redirects, and nginx allows ten for one request.
 */
const REROUTES_MAX = 3

function reroutesOf(r: NginxHTTPRequest): number {
  return Number(r.variables.raft_relearned || 0)
}

/** Returns false if the request has been routed too often. */
function countReroute(r: NginxHTTPRequest): boolean {
  r.variables.raft_relearned = String(reroutesOf(r) + 1)
  return reroutesOf(r) <= REROUTES_MAX
}

/** If the forwarder has chosen the leader, only a 421 names it. */
function failedLeader(r: NginxHTTPRequest): string {
  const leader = r.variables.raft_leader
  return (leader === '*' ? r.variables.upstream_http_x_raft_node : leader) || ''
}

/** @param detail why the write fails if it has been routed too often */
async function routeAgain(r: NginxHTTPRequest, detail: string): Promise<void> {
  if (countReroute(r)) await route(r, 'proxy', failedLeader(r))
  else giveUp(r, 'NO_LEADER', detail)
}

/** @param failed the node that has just failed as leader: waits until the agent knows better. Empty: none */
async function route(r: NginxHTTPRequest, mode: string, failed: string): Promise<void> {
  const begin = ageOf(r)
  let target = await chooseRoute(r, mode)
  while (shouldWait(r, target, failed)) {
    await pause(r, begin)
    target = await chooseRoute(r, mode)
  }
  // After the client's time is up, only another leader is worth one more attempt.
  const isNewLeader = target.kind === 'upstream' && target.to !== '' && target.to !== failed
  if (r.variables.raft_in_doubt && !mayWait(r, 0, 1) && !isNewLeader) sendUnknown(r)
  else follow(r, target)
}

function follow(r: NginxHTTPRequest, target: WriteRoute): void {
  switch (target.kind) {
    case 'none':
      giveUp(r, target.code, target.detail)
      return
    case 'redirect':
      // 307, since clients may turn 301 and 302 into GET, and browsers cache 308 although the leader can change.
      r.headersOut['Cache-Control'] = 'no-store'
      allowPage(r)
      r.return(307, target.url)
      return
    case 'upstream':
      r.variables.raft_upstream = target.name
      r.variables.raft_leader = target.to
      if (r.variables.raft_in_doubt) r.internalRedirect('@raft_repeat')
      else r.internalRedirect(`@raft_${r.variables.raft_forward}`)
  }
}

/**
 * A leader that has just failed may be well, and only a connection to it lost. So it is tried again after a 25th of the time
 * that the write may wait, then after a fifth, and at the end.
 */
function shouldWait(r: NginxHTTPRequest, target: WriteRoute, failed: string): boolean {
  if (target.kind === 'none') return mayWait(r, 0, 1)
  const hasFailed = target.kind === 'upstream' && failed !== '' && target.to === failed
  return hasFailed && mayWait(r, 0, 5 ** (reroutesOf(r) - REROUTES_MAX))
}

/** Seconds since the request began. */
function ageOf(r: NginxHTTPRequest): number {
  return Number(r.variables.request_time)
}

/**
 * @param begin age of the request when its wait began
 * @param share of the time that the request may wait in all
 */
function mayWait(r: NginxHTTPRequest, begin: number, share: number): boolean {
  const limitMs = waitLimit(Number(r.variables.raft_agent_wait), r.headersIn.Prefer)
  return (ageOf(r) - begin) * 1000 < limitMs * share
}

const PAUSE_MS_MIN = 20
const PAUSE_MS_MAX = 500

/** Waits an eighth of the time since `begin`: a quick election is noticed at once, and a long outage costs few attempts. */
function pause(r: NginxHTTPRequest, begin: number): Promise<void> {
  const ms = Math.round(((ageOf(r) - begin) * 1000) / 8)
  return new Promise(resolve => {
    setTimeout(resolve, Math.max(PAUSE_MS_MIN, Math.min(PAUSE_MS_MAX, ms)))
  })
}

async function askStatus(r: NginxHTTPRequest, uri: string): Promise<BriefStatus | null> {
  const reply = await r.subrequest(uri)
  return parseBriefStatus(reply.status, reply.responseText)
}

/** Null: no relay runs, or it reaches no agent. */
function askRelay(r: NginxHTTPRequest): Promise<BriefStatus | null> {
  return askStatus(r, RELAY_STATUS)
}

async function chooseRoute(r: NginxHTTPRequest, mode: string): Promise<WriteRoute> {
  const status = await askStatus(r, AGENT_STATUS)
  if (!status) return askRelay(r).then(routeByRelay)
  if (status.forwards) r.variables.raft_forwards = '1'
  return routeWrite({
    status: status,
    mode: mode,
    members: r.variables.raft_members || '',
    target: r.variables.request_uri || '',
  })
}

export default { write, relearn, lost, awaitAgent, agentDown }
