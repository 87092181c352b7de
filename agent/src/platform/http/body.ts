/** Reading request bodies, with limits for one body and for all bodies together. */

import { isUtf8 } from 'node:buffer'
import type { IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import type { Readable } from 'node:stream'
import { messageOf } from '../../lib/pure/error-message.ts'
import { checkString, jsonLoss, lossText } from '../../lib/pure/json-loss.ts'
import { requireShallowJson, TooDeep } from '../../lib/pure/nesting.ts'
import type { Head } from './head.ts'
import type { MemoryBudget } from './memory-budget.ts'
import { isRefusal, quote, type Refusal, refuse } from './reply.ts'

type HopHeader = Readonly<Record<string, string>>
const NO_HOP: HopHeader = {}
const HOP: HopHeader = { 'x-raft-hop': '1' }

/** A request whose body has arrived completely. The fast path serves no others. */
export class BufferedRequest {
  readonly socket: Socket
  readonly method: string
  readonly url: string
  /** Only `x-raft-hop`, which the nginx of another node sends. The other headers are in the `Head`. */
  readonly headers: HopHeader
  readonly body: Buffer
  /** The head and the body. */
  received: Buffer | null = null

  constructor(
    socket: Socket,
    line: { readonly method: string; readonly target: string; readonly hasHop: boolean },
    body: Buffer,
  ) {
    this.socket = socket
    this.method = line.method
    this.url = line.target
    this.headers = line.hasHop ? HOP : NO_HOP
    this.body = body
  }

  /** Names and values in turn. They are parsed only here, because few routes need them. */
  get rawHeaders(): string[] {
    const head = this.received?.toString('latin1', 0, this.received.length - this.body.length) ?? ''
    const raw: string[] = []
    for (const line of head.split('\r\n').slice(1, -2)) {
      const colon = line.indexOf(':')
      raw.push(line.slice(0, colon), line.slice(colon + 2))
    }
    return raw
  }
}

/** A request, read by Node or by the fast path. */
export type IncomingRequest = IncomingMessage | BufferedRequest

export function isBuffered(incoming: IncomingRequest): incoming is BufferedRequest {
  return incoming instanceof BufferedRequest
}

/** After an error response the client may send this many more bytes, so that it gets to read the response. */
const DISCARD_BYTES_MAX = 8 * 1024 * 1024

/**
 * A missing type counts as JSON too, and so do the defaults of `curl -d '{"k":"v"}'` and of `fetch` with a string as body.
 * Browsers send the last two for strangers' pages without asking: `foreign-pages.ts` refuses those.
 */
const JSON_TYPES: ReadonlySet<string> = new Set([
  'application/json',
  'application/x-www-form-urlencoded',
  'text/plain',
])
const UTF8_CHARSET = /^charset="?utf-?8"?$/i

/** Refuses a compressed body. */
export function checkBodyEncoding({ contentEncoding }: Head): Refusal | null {
  if (contentEncoding !== null && contentEncoding.toLowerCase() !== 'identity') {
    const detail = `Content-Encoding ${quote(contentEncoding)} is not supported; send the body uncompressed`
    return refuse(415, 'CONTENT_ENCODING', detail)
  }
  return null
}

/** For routes that take JSON: refuses other content types and encodings before the body is read. */
export function checkBodyHeaders(head: Head): Refusal | null {
  const refusal = checkBodyEncoding(head)
  if (refusal !== null) return refusal
  const { contentType } = head
  if (contentType !== null && !isJsonType(contentType)) {
    const detail = `Content-Type ${quote(contentType)} is not supported; send application/json in UTF-8`
    return refuse(415, 'CONTENT_TYPE', detail)
  }
  return null
}

export interface BodyLimits {
  /** for all bodies together */
  readonly budget: MemoryBudget
  /** for this body */
  readonly bytesMax: number
}

/** For every request: refuses a body whose `Content-Length` exceeds the limit before any of it is read. */
export function checkBodyLength(head: Head, bytesMax: number): Refusal | null {
  return head.contentLength !== null && head.contentLength > bytesMax ? tooLarge(bytesMax) : null
}

/**
 * Reads the whole body as UTF-8 text. Never holds more than `bytesMax`, nor, with all other bodies, more than the budget.
 * Also returns a refusal, which is then sent to nobody, if the client disconnects halfway.
 */
export async function readBodyText(
  incoming: IncomingRequest,
  limits: BodyLimits,
): Promise<{ readonly text: string } | Refusal> {
  return textOf(await readBody(incoming, limits))
}

/** `readBodyText` without waiting, for a body that is in memory. */
export function bufferedBodyText(
  incoming: BufferedRequest,
  limits: BodyLimits,
): { readonly text: string } | Refusal {
  return textOf(bufferedBody(incoming, limits))
}

/** Parses the body of an operator's or a joining node's request. `value` is undefined if the body is empty. */
export async function readJsonBody(
  incoming: IncomingRequest,
  limits: BodyLimits,
): Promise<{ readonly value: unknown } | Refusal> {
  const body = await readBodyText(incoming, limits)
  if (isRefusal(body)) return body
  if (body.text === '') return { value: undefined }
  try {
    requireShallowJson(body.text)
    const value: unknown = JSON.parse(body.text)
    const loss = jsonLoss(body.text, checkString)
    return loss === null ? { value } : refuse(400, 'BAD_BODY', lossText(loss))
  } catch (error) {
    if (error instanceof TooDeep) return refuse(400, 'BAD_BODY', error.message)
    return refuse(400, 'BAD_BODY', `the body is not valid JSON: ${messageOf(error)}`)
  }
}

function textOf(bytes: Buffer | Refusal): { readonly text: string } | Refusal {
  if (isRefusal(bytes)) return bytes
  // A byte order mark passes here, since it is valid UTF-8. The JSON parsers refuse it.
  if (!isUtf8(bytes)) return notUtf8(bytes)
  return { text: bytes.toString('utf8') }
}

/** Names the first wrong byte. UTF-16 begins with one. */
function notUtf8(bytes: Buffer): Refusal {
  const decoded = Buffer.from(bytes.toString('utf8'))
  const at = bytes.findIndex((byte, index) => byte !== decoded[index])
  const byte = (bytes[at] ?? 0).toString(16).toUpperCase()
  return refuse(400, 'BAD_BODY', `the body is not valid UTF-8: see byte ${byte} at offset ${at}`)
}

/** Like `readBodyText`, but returns the bytes. */
export async function readBody(
  incoming: IncomingRequest,
  limits: BodyLimits,
): Promise<Buffer | Refusal> {
  if (isBuffered(incoming)) return bufferedBody(incoming, limits)
  return bodyOf(await readBytes(incoming, limits), limits.bytesMax)
}

/** `readBody` without waiting, for a body that is in memory. */
export function bufferedBody(incoming: BufferedRequest, limits: BodyLimits): Buffer | Refusal {
  return bodyOf(reserveBuffered(incoming, limits), limits.bytesMax)
}

type ReadFailure = 'too-large' | 'no-memory' | 'aborted'

function bodyOf(bytes: Buffer | ReadFailure, bytesMax: number): Buffer | Refusal {
  if (bytes === 'too-large') return tooLarge(bytesMax)
  if (bytes === 'no-memory') {
    const detail = 'request buffers are full; nothing was changed. Try again'
    return refuse(503, 'OVERLOADED', detail)
  }
  if (bytes === 'aborted') {
    return refuse(400, 'BODY_INCOMPLETE', 'the connection closed before the body was complete')
  }
  return bytes
}

function reserveBuffered(
  incoming: BufferedRequest,
  { budget, bytesMax }: BodyLimits,
): Buffer | ReadFailure {
  const { body } = incoming
  if (body.length > bytesMax) return 'too-large'
  return budget.reserve(incoming, body.length) ? body : 'no-memory'
}

function readBytes(
  incoming: IncomingMessage,
  { budget, bytesMax }: BodyLimits,
): Promise<Buffer | ReadFailure> {
  return new Promise(resolve => {
    const chunks: Buffer[] = []
    let length = 0
    const onData = (chunk: Buffer): void => {
      length += chunk.length
      const fits = length <= bytesMax
      if (fits && budget.reserve(incoming, chunk.length)) {
        chunks.push(chunk)
        return
      }
      incoming.off('data', onData)
      chunks.length = 0
      budget.release(incoming)
      resolve(fits ? 'no-memory' : 'too-large')
    }
    if (incoming.destroyed) resolve('aborted') // the client disconnected while its request was queued
    incoming.on('data', onData)
    incoming.on('end', () =>
      resolve(chunks.length === 1 ? (chunks[0] as Buffer) : Buffer.concat(chunks)),
    )
    incoming.on('close', () => resolve('aborted')) // has no effect after 'end'
  })
}

/**
 * Discards a body that no handler will read. The connection is kept if the body is short. Otherwise the response must
 * say `Connection: close`, and what still arrives is discarded: closing at once would reset the connection before the
 * client has read the response.
 * @returns whether the response must say `Connection: close`
 */
export function discardBody(incoming: IncomingRequest, bytesMax: number): boolean {
  if (isBuffered(incoming)) return false
  const { headers, socket } = incoming
  const chunked = headers['transfer-encoding'] !== undefined
  const announced = Number(headers['content-length'] ?? 0)
  if (incoming.complete || (!chunked && announced <= bytesMax)) return false
  discardInput(incoming, socket)
  // Node calls this when the response is written. The request timeout ends a client that never stops sending.
  socket.destroySoon = () => socket.end()
  return true
}

/** Reads and discards what the client still sends; cuts the connection after 8 MiB. */
export function discardInput(source: Readable, socket: Socket): void {
  let discarded = 0
  source.on('data', (chunk: Buffer) => {
    discarded += chunk.length
    if (discarded > DISCARD_BYTES_MAX) socket.destroy()
  })
}

function isJsonType(contentType: string): boolean {
  if (contentType === 'application/json') return true
  const [type = '', ...parameters] = contentType.split(';').map(part => part.trim())
  if (!JSON_TYPES.has(type.toLowerCase())) return false
  return parameters.every(
    parameter => !/^charset=/i.test(parameter) || UTF8_CHARSET.test(parameter),
  )
}

function tooLarge(bytesMax: number): Refusal {
  return refuse(413, 'BODY_TOO_LARGE', `the body is too large: it may have ${bytesMax} bytes`)
}
