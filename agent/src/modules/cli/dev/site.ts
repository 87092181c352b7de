/**
 * Does for `dev` what a site's nginx does (fleet/features/sites/render/modules.ts): says who the visitor is, and passes the
 * request to the agent's socket for visitors. The agent decides all else.
 */
import {
  Agent,
  createServer,
  type IncomingHttpHeaders,
  type IncomingMessage,
  request,
  type Server,
  type ServerResponse,
} from 'node:http'
import { pipeline } from 'node:stream'
import { failure } from '../../../cli/command-error.ts'
import { messageOf } from '../../../shared/lib/error-message.ts'
import {
  CORS_HEADER,
  LIMITS_HEADER,
  SITE_HEADER,
  USER_HEADER,
} from '../../../shared/model/visitors.ts'
import { WORKER_HEADER } from '../../../shared/nginx/old-workers.ts'
import { listen } from '../../../shared/os/sockets.ts'
import { HOP_BY_HOP } from '../../../store/http/hop-by-hop.ts'
import { VISITOR_LIMITS } from '../../shared/visitor-limits.ts'

export interface SiteOptions {
  readonly port: number
  /** The agent's socket for visitors. */
  readonly socketPath: string
  /** Null while no version runs. */
  moduleName(): string | null
  /** Gets one line for each request, when its response begins. */
  print(line: string): void
}

/** The owner of any other name could point it at this host, and so give their page the module's origin (DNS rebinding). */
const LOOPBACK_HOST = /^(?:(?:[a-z0-9-]+\.)*localhost|127\.0\.0\.1|\[::1\])(?::\d{1,5})?$/
/** The agent believes the headers of a site, so no visitor may send one. */
const NOT_PASSED = [...HOP_BY_HOP, 'expect', USER_HEADER, CORS_HEADER, LIMITS_HEADER, WORKER_HEADER]

/** @returns what closes it. @throws CommandError if the port is in use */
export async function openSite(options: SiteOptions): Promise<() => void> {
  const connections = new Agent({ keepAlive: true })
  const server = createServer({ maxHeaderSize: VISITOR_LIMITS.headBytes }, (incoming, outgoing) => {
    const startedAt = performance.now()
    const print = (outcome: string | number): void => {
      const ms = Math.round(performance.now() - startedAt)
      options.print(`${incoming.method} ${incoming.url} ${outcome} ${ms} ms`)
    }
    serve(options, connections, outgoing).then(print, () => {
      // As through nginx. An `EventSource` then tries again.
      outgoing.destroy()
      print('closed without a response after')
    })
  })
  await listenOnLoopback(server, options.port)
  return () => {
    server.close()
    server.closeAllConnections()
    connections.destroy()
  }
}

/** @throws CommandError if the port is in use */
export async function listenOnLoopback(server: Server, port: number): Promise<void> {
  await listen(server, { host: '127.0.0.1', port }).catch(error => {
    throw failure(`${messageOf(error)}; choose other ports with --base-port`)
  })
}

/** @returns the status, when the response has begun */
async function serve(site: SiteOptions, agent: Agent, outgoing: ServerResponse): Promise<number> {
  const { req: incoming } = outgoing
  const host = incoming.headers.host?.toLowerCase() ?? ''
  if (!LOOPBACK_HOST.test(host))
    return refuse(outgoing, 403, 'raft-nginx dev serves only localhost and 127.0.0.1')
  const name = site.moduleName()
  if (name === null) return refuse(outgoing, 503, 'no version runs yet; the terminal says why')
  const body = await bodyOf(incoming)
  const headers = siteHeaders(incoming, name, host)
  if (body !== null) headers['content-length'] = String(body.length)
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const { socketPath } = site
    const { method, url: path } = incoming
    const maxHeaderSize = VISITOR_LIMITS.headBytes
    const passed = request({ socketPath, agent, method, path, headers, maxHeaderSize }, resolve)
    // The agent must learn that a visitor has left.
    outgoing.once('close', () => passed.destroy())
    passed.on('error', reject).end(body)
  })
  const { statusCode = 502 } = response
  outgoing.writeHead(statusCode, without(response.headers, HOP_BY_HOP)).flushHeaders()
  pipeline(response, outgoing, () => {})
  return statusCode
}

function siteHeaders(incoming: IncomingMessage, name: string, host: string): IncomingHttpHeaders {
  const address = incoming.socket.remoteAddress ?? ''
  const forwardedFor = [incoming.headers['x-forwarded-for'] ?? [], address].flat()
  return {
    ...without(incoming.headers, NOT_PASSED),
    'x-real-ip': address,
    'x-forwarded-for': forwardedFor.join(', '),
    'x-forwarded-host': host,
    'x-forwarded-proto': 'http',
    [SITE_HEADER]: `${name} target ${address}  http://${host}`,
  }
}

function without(headers: IncomingHttpHeaders, names: readonly string[]): IncomingHttpHeaders {
  return Object.fromEntries(Object.entries(headers).filter(([name]) => !names.includes(name)))
}

/** The agent needs the length first. Of a body above its limit, it gets just enough to refuse the request. */
async function bodyOf(incoming: IncomingMessage): Promise<Buffer | null> {
  const { 'content-length': length, 'transfer-encoding': encoding } = incoming.headers
  if (length === undefined && encoding === undefined) return null
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of incoming) {
    if (bytes <= VISITOR_LIMITS.bodyBytes) chunks.push(chunk)
    bytes += chunk.length
  }
  return Buffer.concat(chunks)
}

function refuse(outgoing: ServerResponse, status: number, text: string): number {
  outgoing.writeHead(status, { 'content-type': 'text/plain', 'cache-control': 'no-store' })
  outgoing.end(`${text}\n`)
  return status
}
