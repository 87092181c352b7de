/**
 * Makes one attempt to post a message to the webhook's URL, and puts a failure into words.
 * sender.ts decides when to try again.
 *
 * The URL is a secret, and both Node's errors and the receiver's response may contain a part of the
 * URL. So a failure is described only by its error code or HTTP status.
 */
import { openRequest, RequestFailed, targetOf } from '../../../lib/os/http-request.ts'
import { agentFor, proxyFor } from '../../../lib/os/proxy.ts'
import { isUnknownCa } from '../../../lib/os/trusted-roots.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { Message } from './message.ts'

export interface Failure {
  readonly cause: string
  /** The delay that the receiver requested with Retry-After, or 0. */
  readonly retryAfterMs: number
}

export const POST_MS = 10_000

/** The descriptions of Node's error codes. */
const CAUSES: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'the connection was closed without a response',
  ENOTFOUND: 'the host name is unknown',
  EAI_AGAIN: 'the name server does not respond',
  EHOSTUNREACH: 'no route to the host',
  ENETUNREACH: 'no route to the host',
  EPROTO: 'the server does not speak TLS; try http://',
  ERR_SSL_WRONG_VERSION_NUMBER: 'the server does not speak TLS; try http://',
  ERR_TLS_CERT_ALTNAME_INVALID: 'its certificate is for another name',
  CERT_HAS_EXPIRED: 'its certificate has expired',
}

/** Returns the failure, or null if the receiver has accepted the message. */
export async function deliver(
  url: URL,
  message: Message,
  { signal, timeoutMs = POST_MS }: { signal?: AbortSignal; timeoutMs?: number } = {},
): Promise<Failure | null> {
  let proxy: URL | null
  try {
    proxy = proxyFor(url.origin)
  } catch (error) {
    return { cause: messageOf(error), retryAfterMs: 0 }
  }
  const failure = (cause: string, retryAfterMs = 0): Failure => ({
    cause: proxy === null ? cause : `${cause} (through the proxy ${proxy.origin})`,
    retryAfterMs,
  })

  // This is Node's `http.Agent`, which connects directly or through the proxy.
  const httpAgent = agentFor(url.origin, proxy)
  try {
    const headers = { ...message.headers, 'User-Agent': 'raft-nginx' }
    const request = { ...targetOf(url), method: 'POST', headers, body: message.body }
    const response = await openRequest({ ...request, agent: httpAgent, timeoutMs, signal })
    const { statusCode: status = 0 } = response
    response.destroy()
    if (status >= 200 && status < 300) return null
    const retryAfterMs = Number(response.headers['retry-after']) * 1000 || 0
    return failure(`the response has the status ${status}${hintFor(status)}`, retryAfterMs)
  } catch (error) {
    return failure(causeOf(error, timeoutMs))
  } finally {
    httpAgent.destroy()
  }
}

function hintFor(status: number): string {
  if (status >= 300 && status < 400) return ': redirects are not followed, so set the final URL'
  if (status === 400) return ': the URL must be that of a Slack-compatible webhook or an ntfy topic'
  if (status === 401 || status === 403) return ': access is denied'
  if (status === 404 || status === 410) return ': the webhook does not exist'
  if (status === 407) return ': the proxy needs a user and a password'
  return status === 429 ? ': too many messages' : ''
}

function causeOf(error: unknown, timeoutMs: number): string {
  if (!(error instanceof RequestFailed)) return 'the request cannot be sent'
  // `isLate` means that the request has timed out.
  if (error.isLate) return `no response in ${timeoutMs / 1000} s`
  if (isUnknownCa(error))
    return "its certificate is from an unknown CA; add that to the host's roots"
  return CAUSES[error.code ?? ''] ?? `the connection has failed (${error.code ?? 'no response'})`
}
