/**
 * Passes the requests of the web page on to the cluster, with the operator's token.
 *
 *     browser ─► http://127.0.0.1:PORT/SECRET/ui/… ─► an endpoint's /ui/…
 *
 * What must never happen: another user of this host, or a foreign page, uses that token. Neither knows the secret. It is in the
 * path, because a browser would send a cookie to every port of this host. `Host` and `Origin` are checked as well.
 */
import { hash, randomBytes, timingSafeEqual } from 'node:crypto'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { pipeline } from 'node:stream/promises'
import type { Sender } from '../../client/sender.ts'
import { type HttpRequest, type Method, NotConnected } from '../../client/transport.ts'
import { messageOf } from '../../lib/error-message.ts'
import { readResponse } from '../../os/http-request.ts'
import { listen } from '../../os/sockets.ts'

export interface PageServer {
  /** The page's URL, which contains the secret. */
  readonly url: string
  close(): Promise<void>
}

interface PageOptions {
  readonly sender: Sender
  /** The port, or 0 for any free one. */
  readonly port: number
  /** Called for each request that has the secret. */
  readonly onRequest: () => void
}

/** The highest `limits.body_bytes_max`. */
const BODY_BYTES_MAX = 8 * 1024 * 1024
const OWN_HOST = /^(?:127\.0\.0\.1|localhost)(?::[0-9]+)?$/
/**
 * The request headers that are passed on. A token among them is one that the operator has typed
 * into the page.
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
    const hasSecret = timingSafeEqual(digestOf(url.slice(0, prefix.length)), digestOf(prefix))
    if (!hasSecret || !path.startsWith('/ui/') || isForeign(incoming, path))
      return answer(outgoing, 403, 'open the URL that "raft-nginx ui" has printed')
    onRequest()
    passOn(sender, path, incoming, outgoing).catch(() => outgoing.destroy())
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
 * Whether a request comes from a foreign page. Such a page may lead to this one, as the file of
 * `browser.ts` does, but must not call the API.
 */
function isForeign({ headers, method }: IncomingMessage, path: string): boolean {
  const { host = '', origin = `http://${host}`, 'sec-fetch-site': site = 'none' } = headers
  if (!OWN_HOST.test(host) || origin !== `http://${host}`) return true
  return site !== 'same-origin' && site !== 'none' && (method !== 'GET' || path !== '/ui/')
}

async function passOn(
  sender: Sender,
  path: string,
  incoming: IncomingMessage,
  outgoing: ServerResponse,
): Promise<void> {
  const left = new AbortController()
  outgoing.once('close', () => left.abort())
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
    const response = await sender.options.transport(endpoint, request, left.signal).catch(error => {
      failures.push(`${endpoint}: ${messageOf(error)}`)
      return error instanceof NotConnected || request.method === 'GET' ? 'next' : 'unknown'
    })
    if (left.signal.aborted) return
    // The write may have taken effect, so only the page can decide to send it again.
    if (response === 'unknown') return answer(outgoing, 502, failures.join('\n'))
    if (typeof response === 'string') continue
    const kept = Object.entries(response.headers).filter(
      ([name]) => !DROPPED_RESPONSE_HEADERS.test(name),
    )
    outgoing.writeHead(response.status, Object.fromEntries(kept)).flushHeaders()
    return pipeline(response.chunks, outgoing)
  }
  answer(outgoing, 503, failures.join('\n'))
}

function answer(outgoing: ServerResponse, status: number, text: string): void {
  const headers = {
    'Content-Type': 'text/plain; charset=utf-8',
    'X-Content-Type-Options': 'nosniff',
  }
  outgoing.writeHead(status, headers).end(`${text}\n`)
}
