/** A plugin's route returns a `Response` of the fetch API. This file writes it to Node's HTTP server. */
import { type OutgoingHttpHeaders, type ServerResponse, validateHeaderValue } from 'node:http'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { runAsUser } from '../os/user-code.ts'

/** A body that ends within so many reads, and without waiting, gets a `Content-Length`. */
const EARLY_READS = 3
const DEFAULT_TYPE = 'text/plain; charset=UTF-8'

/** Null at the end of the body. */
type NextChunk = () => Promise<Uint8Array | null>

/**
 * Resolves when the response is complete, or the client has left.
 * @throws if the head is invalid or the body fails. `outgoing.headersSent` tells whether another response is still possible
 */
export async function writeResponse(response: Response, outgoing: ServerResponse): Promise<void> {
  const reader = response.body?.getReader()
  // The callbacks of the stream are the user's code.
  const cancel = (): void => void runAsUser(() => reader?.cancel().catch(() => {}))
  outgoing.once('close', cancel)
  try {
    if (reader === undefined || outgoing.req.method === 'HEAD') {
      outgoing.writeHead(response.status, headersOf(response)).end()
    } else if (!outgoing.destroyed) {
      await writeBody(response, outgoing, () => runAsUser(() => reader.read()).then(chunkOf))
    }
  } finally {
    outgoing.off('close', cancel)
    cancel()
  }
}

async function writeBody(
  response: Response,
  outgoing: ServerResponse,
  nextChunk: NextChunk,
): Promise<void> {
  const headers = headersOf(response)
  headers['content-type'] ??= DEFAULT_TYPE
  const early: Uint8Array[] = []
  const turn = nextTurn('waits' as const)
  let next = nextChunk()
  for (let reads = 0; reads < EARLY_READS; reads++) {
    const chunk = await Promise.race([next, turn])
    if (chunk === 'waits') break
    if (chunk === null) {
      const body = Buffer.concat(early)
      if (headers['transfer-encoding'] === undefined) headers['content-length'] ??= body.length
      outgoing.writeHead(response.status, headers).end(body)
      return
    }
    early.push(chunk)
    next = nextChunk()
  }
  // If the head is invalid, nobody awaits this read.
  next.catch(() => {})
  outgoing.writeHead(response.status, headers).flushHeaders()
  for (const chunk of early) outgoing.write(chunk)
  for (let chunk = await next; chunk !== null; chunk = await nextChunk()) {
    if (outgoing.destroyed) return
    if (!outgoing.write(chunk)) await drained(outgoing)
  }
  outgoing.end()
}

function chunkOf({ done, value }: { done: boolean; value?: unknown }): Uint8Array | null {
  if (done) return null
  if (value instanceof Uint8Array) return value
  if (typeof value === 'string') return Buffer.from(value)
  throw new TypeError(`the body of a response must consist of bytes, not of ${typeof value}`)
}

/** @throws for a value that the fetch API allows and Node does not. `writeHead` would throw with the head half set */
function headersOf({ headers }: Response): OutgoingHttpHeaders {
  for (const [name, value] of headers) validateHeaderValue(name, value)
  const record: OutgoingHttpHeaders = Object.fromEntries(headers)
  if (headers.has('set-cookie')) record['set-cookie'] = headers.getSetCookie()
  return record
}

/** Also resolves when the client leaves. */
function drained(outgoing: ServerResponse): Promise<void> {
  return new Promise(resolve => {
    const settle = (): void => {
      outgoing.off('drain', settle).off('close', settle)
      resolve()
    }
    outgoing.on('drain', settle).on('close', settle)
  })
}
