/**
 * Handlers for writes that nginx's configuration cannot route by itself.
 *
 *   PUT /v1/kv/a
 *     @raft_write asks the agent on this host who leads; the answer is cached for 1 s
 *       leader has an upstream, body length is known -> @raft_forward, without njs
 *       otherwise -> write() -> @raft_forward, or 307 to the leader's gateway
 *     @raft_forward sends the write to the leader
 *       421, not the leader any more -> relearn(): asks again, forwards once more, three times at most
 *       no answer -> lost(): forwards once more if no byte was sent, otherwise answers 504
 *
 * A write must never be sent twice if the first attempt may have reached an agent: it could be committed twice.
 * Example: the leader commits `counter = 5` and its host loses power before it answers. Another client then writes 6.
 * If nginx repeated the first write now, it would overwrite 6 with 5.
 */

import { parseBriefStatus, routeWrite, type WriteRoute, wasNotSent } from './write-route.ts'

const TITLES: Record<number, string> = { 503: 'Service Unavailable', 504: 'Gateway Timeout' }

/** An error that nginx answers itself, in the same form as the agents (RFC 9457). */
export interface Problem {
  /** 503: the write was not applied. 504: it may or may not have been applied. */
  readonly status: 503 | 504
  readonly code: 'NO_LEADER' | 'AGENT_DOWN' | 'COMMIT_UNKNOWN'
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

/** Lets a page of an allowed origin see this answer. */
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

const FRESH_STATUS = '/_raft/status_fresh'

/**
 * Routes a write if the configuration cannot: in redirect mode, with no known leader, with a leader that has no
 * upstream, or with a body of unknown length.
 */
async function write(r: NginxHTTPRequest): Promise<void> {
  await route(r, '/_raft/status', r.variables.raft_write_mode || 'proxy', '')
}

/** The agent answered 421: it is not the leader and has not applied the write. Asks for the leader again. */
async function relearn(r: NginxHTTPRequest): Promise<void> {
  await routeAgain(
    r,
    'the leader changed again while the write was forwarded; the write was not applied',
  )
}

/**
 * A forwarded write got no answer. It is repeated only if no byte of it was sent. Otherwise it may have been
 * committed, and only the client can know whether repeating it is safe.
 */
async function lost(r: NginxHTTPRequest): Promise<void> {
  if (wasNotSent(r.variables.upstream_bytes_sent)) {
    await routeAgain(r, 'cannot connect to the leader; the write was not applied')
    return
  }
  const detail =
    'the leader did not answer: the write may or may not have been applied. Repeat it with its Idempotency-Key, or read the key first'
  sendProblem(r, { status: 504, code: 'COMMIT_UNKNOWN', detail: detail })
}

/**
 * The agent on this host accepts no connections. Sends the read again once it does, which takes about a second if it
 * restarts. The agent may have held a blocking query for minutes before, so the wait begins now.
 */
async function awaitAgent(r: NginxHTTPRequest): Promise<void> {
  const begin = ageOf(r)
  for (let attempt = 0; mayWait(r, begin); attempt++) {
    const reply = await r.subrequest(FRESH_STATUS)
    if (reply.status === 200) {
      r.internalRedirect('@raft_reread')
      return
    }
    await pause(attempt)
  }
  agentDown(r)
}

/**
 * Whether the client is a browser's `EventSource`, or a library like it. It connects again after a stream has ended, but
 * never after another status than 200.
 */
function isEventSource(r: NginxHTTPRequest): boolean {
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

/** A read got no answer from the agent on this host. */
function agentDown(r: NginxHTTPRequest): void {
  if (fallBackToMemory(r)) return
  if (isEventSource(r)) {
    allowPage(r)
    r.headersOut['Content-Type'] = 'text/event-stream'
    r.headersOut['Cache-Control'] = 'no-store'
    r.return(200, 'retry: 2000\n\n')
    return
  }
  const detail = 'the agent on this host did not answer'
  sendProblem(r, { status: 503, code: 'AGENT_DOWN', detail: detail })
}

/**
 * How often a write is routed again: during an election the old leader, this host's agent and a new leader that is followed
 * by another one may refuse it in turn. Each time takes two internal redirects, and nginx allows ten for one request.
 */
const REROUTES_MAX = 3

/** @param detail why the write fails if it has been routed too often */
async function routeAgain(r: NginxHTTPRequest, detail: string): Promise<void> {
  const reroutes = Number(r.variables.raft_relearned || 0)
  if (reroutes >= REROUTES_MAX) {
    sendProblem(r, { status: 503, code: 'NO_LEADER', detail: detail })
    return
  }
  r.variables.raft_relearned = String(reroutes + 1)
  await route(r, FRESH_STATUS, 'proxy', r.variables.raft_leader || '')
}

/** @param failed the node that has just failed as leader: waits until the agent knows better. Empty: none */
async function route(
  r: NginxHTTPRequest,
  statusUri: string,
  mode: string,
  failed: string,
): Promise<void> {
  let target = await chooseRoute(r, statusUri, mode)
  for (let attempt = 0; isHopeless(target, failed) && mayWait(r, 0); attempt++) {
    await pause(attempt)
    target = await chooseRoute(r, FRESH_STATUS, mode)
  }
  // Never redirect on a cached answer: two gateways with outdated answers would redirect the client to each other.
  if (target.kind === 'redirect') target = await chooseRoute(r, FRESH_STATUS, mode)
  switch (target.kind) {
    case 'none':
      sendProblem(r, { status: 503, code: target.code, detail: target.detail })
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
      // A configuration that an older release has rendered lacks the variable.
      r.internalRedirect(`@raft_${r.variables.raft_forward || 'forward'}`)
  }
}

function isHopeless(target: WriteRoute, failed: string): boolean {
  return target.kind === 'none' || (target.kind === 'upstream' && !!failed && target.to === failed)
}

/** Seconds since the request began. */
function ageOf(r: NginxHTTPRequest): number {
  return Number(r.variables.request_time)
}

/** @param begin age of the request when its wait began */
function mayWait(r: NginxHTTPRequest, begin: number): boolean {
  return (ageOf(r) - begin) * 1000 < Number(r.variables.raft_agent_wait)
}

const PAUSE_MS_MAX = 500

/** Waits longer after each attempt. */
function pause(attempt: number): Promise<void> {
  return new Promise(resolve => {
    setTimeout(resolve, Math.min(PAUSE_MS_MAX, 50 * 2 ** attempt))
  })
}

/** @param statusUri internal location that asks the agent on this host who leads */
async function chooseRoute(
  r: NginxHTTPRequest,
  statusUri: string,
  mode: string,
): Promise<WriteRoute> {
  const reply = await r.subrequest(statusUri)
  return routeWrite({
    status: parseBriefStatus(reply.status, reply.responseText),
    mode: mode,
    members: r.variables.raft_members || '',
    target: r.variables.request_uri || '',
  })
}

export default { write, relearn, lost, awaitAgent, agentDown }
