/**
 * The local proxy of `raft-nginx ui`. It passes the requests of the cluster's web page on to an
 * agent, and adds the operator's token:
 *
 *     browser ─► http://127.0.0.1:PORT/SECRET/ui/… ─► an endpoint's /ui/…
 *
 * Another user of this host, or a foreign web page, must never be able to use that token. So each
 * request needs a random secret. The secret is in the path, because a browser would send a cookie
 * to every port of this host. The headers `Host` and `Origin` are checked as well.
 */
import { hash, randomBytes, timingSafeEqual } from 'node:crypto'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { pipeline } from 'node:stream/promises'
import { readResponse } from '../../lib/os/http-request.ts'
import { listen } from '../../lib/os/sockets.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Sender } from '../../sdk/client/sender.ts'
import { type HttpRequest, type Method, NotConnected } from '../../sdk/client/transport.ts'

export interface PageServer {
  /** The page's URL, which contains the secret. */
  readonly url: string
  close(): Promise<void>
}

interface PageOptions {
  /** The command's connection to the cluster, with its endpoints and its token. */
  readonly sender: Sender
  /** The port, or 0 for any free one. */
  readonly port: number
  /** Called for each request that has the secret. */
  readonly onRequest: () => void
}

/** The largest request body. It is the highest value that `limits.body_bytes_max` can have. */
const BODY_BYTES_MAX = 8 * 1024 * 1024
const OWN_HOST = /^(?:127\.0\.0\.1|localhost)(?::[0-9]+)?$/
/**
 * The request headers that are passed on. They include `x-consul-token`, which the page sends if
 * the operator has typed a token into it.
 */
const REQUEST_HEADERS =
  /^(?:accept|accept-encoding|content-type|idempotency-key|if-match|if-none-match|last-event-id|prefer|x-consul-token|x-raft-min-index)$/
const DROPPED_RESPONSE_HEADERS =
  /^(?:connection|keep-alive|transfer-encoding|set-cookie|location|strict-transport-security|access-control-.*)$/

export async function servePage({ sender, port, onRequest }: PageOptions): Promise<PageServer> {
  const prefix = `/${randomBytes(24).toString('base64url')}`
  const server = createServer((incoming, outgoing) => {
    const { url = '' } = incoming
    const path = url.slice(prefix.length)

    // The digests have equal lengths, which `timingSafeEqual` requires.
    const hasSecret = timingSafeEqual(digestOf(url.slice(0, prefix.length)), digestOf(prefix))
    if (!hasSecret || !path.startsWith('/ui/') || isForeign(incoming, path))
      return respondWithText(outgoing, 403, 'open the URL that "raft-nginx ui" has printed')
    onRequest()
    forward(sender, path, incoming, outgoing).catch(() => outgoing.destroy())
  })
  await listen(server, { host: '127.0.0.1', port })
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}${prefix}/ui/`,
    close: () =>
      new Promise(resolve => {
        server.close(() => resolve())
        server.closeAllConnections()
      }),
  }
}

function digestOf(text: string): Buffer {
  return hash('sha256', text, 'buffer')
}

/**
 * Returns true if a request comes from a foreign page (one of another origin) and must be refused. A foreign page may
 * link or redirect to `/ui/`, but must not call the API. The redirect must be allowed because ui.ts opens the page
 * through a local HTML file.
 */
function isForeign({ headers, method }: IncomingMessage, path: string): boolean {
  const { host = '', origin = `http://${host}`, 'sec-fetch-site': site = 'none' } = headers
  if (!OWN_HOST.test(host) || origin !== `http://${host}`) return true
  return site !== 'same-origin' && site !== 'none' && (method !== 'GET' || path !== '/ui/')
}

/** Tries the endpoints in order, and streams the first response back to the browser. */
async function forward(
  sender: Sender,
  path: string,
  incoming: IncomingMessage,
  outgoing: ServerResponse,
): Promise<void> {
  const browserGone = new AbortController()
  outgoing.once('close', () => browserGone.abort())

  const { body } = await readResponse(incoming, BODY_BYTES_MAX)
  const headers = Object.entries(incoming.headers).filter(([name]) => REQUEST_HEADERS.test(name))
  const request: HttpRequest = {
    method: incoming.method as Method,
    path,
    body,
    headers: Object.fromEntries(headers.map(([name, value]) => [name, String(value)])),
  }

  const failures: string[] = []
  for (const endpoint of sender.endpoints) {
    const response = await sender.options
      .transport(endpoint, request, browserGone.signal)
      .catch(error => {
        failures.push(`${endpoint}: ${messageOf(error)}`)

        // The next endpoint is tried only if the request was never sent, or is safe to repeat.
        return error instanceof NotConnected || request.method === 'GET' ? 'next' : 'unknown'
      })
    if (browserGone.signal.aborted) return
    // The request was a write that may have taken effect. Report the failure, and leave it to the
    // page whether to send the write again.
    if (response === 'unknown') return respondWithText(outgoing, 502, failures.join('\n'))
    if (typeof response === 'string') continue

    const kept = Object.entries(response.headers).filter(
      ([name]) => !DROPPED_RESPONSE_HEADERS.test(name),
    )
    outgoing.writeHead(response.status, Object.fromEntries(kept)).flushHeaders()
    return pipeline(response.chunks, outgoing)
  }
  respondWithText(outgoing, 503, failures.join('\n'))
}

function respondWithText(outgoing: ServerResponse, status: number, text: string): void {
  const headers = {
    'Content-Type': 'text/plain; charset=utf-8',
    'X-Content-Type-Options': 'nosniff',
  }
  outgoing.writeHead(status, headers).end(`${text}\n`)
}
