/**
 * The responses that a site's nginx gives by itself, for its stand-in. test/machines/dev-site.process.ts compares the two.
 * Also what the terminal says of each response.
 */
import { type IncomingMessage, ServerResponse, STATUS_CODES } from 'node:http'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'

/** A site has four buffers of this size for the head of a request, and each line must fit into one. */
const LINE_BYTES_MAX = 32 * 1024
export const HEAD_BYTES_MAX: number = 4 * LINE_BYTES_MAX

const BAD_ESCAPE = /%(?![0-9a-f]{2})|%00/i

/** @returns the status with which nginx refuses this request, or null */
export function refusalOfNginx({ method, url = '', rawHeaders }: IncomingMessage): number | null {
  if (`${method} ${url} HTTP/1.1\r\n`.length > LINE_BYTES_MAX) return 414
  const [path = ''] = url.split('?', 1)
  if (BAD_ESCAPE.test(path) || leavesRoot(path)) return 400
  for (let at = 0; at < rawHeaders.length; at += 2)
    if (`${rawHeaders[at]}: ${rawHeaders[at + 1]}\r\n`.length > LINE_BYTES_MAX) return 400
  return method === 'TRACE' ? 405 : null
}

function leavesRoot(path: string): boolean {
  let depth = 0
  for (const segment of path.replace(/%2e/gi, '.').split(/\/|%2f/i)) {
    if (segment === '..') depth--
    else if (segment !== '' && segment !== '.') depth++
    if (depth < 0) return true
  }
  return false
}

export function sendErrorPage(outgoing: ServerResponse, status: number): Outcome {
  const { method, headers } = outgoing.req
  // An `EventSource` would give up after an error status, but tries again after a closed connection.
  const isEventSource = method === 'GET' && headers.accept === 'text/event-stream'
  if (outgoing.destroyed || (status === 502 && isEventSource)) return hangUp(outgoing)
  const title = `${status} ${STATUS_CODES[status]}`
  outgoing.writeHead(status, { 'content-type': 'text/html' })
  outgoing.end(`<html><head><title>${title}</title></head><body><h1>${title}</h1></body></html>\n`)
  return { result: String(status) }
}

/** Node.js gives a `CONNECT` no response object. */
export function refuseTunnel(incoming: IncomingMessage): void {
  const { socket } = incoming
  const outgoing = new ServerResponse(incoming)
  outgoing.shouldKeepAlive = false
  outgoing.assignSocket(socket.on('error', () => {}))
  outgoing.once('finish', () => socket.destroySoon())
  sendErrorPage(outgoing, 405)
}

export function hangUp(outgoing: ServerResponse): Outcome {
  outgoing.destroy()
  return { result: 'closed without a response after' }
}

export interface Outcome {
  /** The status and the error's code, such as `200` or `409 TAKEN`. */
  readonly result: string
  readonly remark?: string
}

/** If the body of an error is longer than this, the terminal shows only the status. */
const PROBLEM_BYTES_MAX = 2 ** 20
const REMARK_CHARS_MAX = 200
/** A visitor gets this for all that is not public, and so cannot tell whether it exists. */
const NOT_PUBLIC = 'there is nothing at this path'

/** Call it before the response flows. It waits for the body only if that is a problem (RFC 9457). */
export async function outcomeOf(url: string, response: IncomingMessage): Promise<Outcome> {
  const { statusCode, headers } = response
  const plain = { result: String(statusCode) }
  if (!headers['content-type']?.startsWith('application/problem+json')) return plain
  const { code, detail } = (await problemIn(response)) ?? {}
  if (typeof code !== 'string') return plain
  const remark = code === 'NOT_FOUND' && detail === NOT_PUBLIC ? notPublicText(url) : detail
  const result = `${statusCode} ${code.slice(0, REMARK_CHARS_MAX)}`
  return typeof remark === 'string'
    ? { result, remark: remark.slice(0, REMARK_CHARS_MAX) }
    : { result }
}

async function problemIn(response: IncomingMessage): Promise<Record<string, unknown> | null> {
  const chunks: Buffer[] = []
  let bytes = 0
  response.on('data', (chunk: Buffer) => {
    bytes += chunk.length
    if (bytes <= PROBLEM_BYTES_MAX) chunks.push(chunk)
  })
  await new Promise(resolve => response.once('close', resolve))
  return parsedOrNull(() => JSON.parse(Buffer.concat(chunks).toString()))
}

function notPublicText(url: string): string {
  const [path = ''] = url.split('?', 1)
  const [, name] = /^\/([A-Za-z][\w-]*)(?:\/query)?$/.exec(path) ?? []
  const entries = name === undefined ? `no "${path}"` : `neither "${name}" nor "/${name}"`
  return `visitors reach only what is in "public", which has ${entries}`
}
