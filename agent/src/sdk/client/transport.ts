/** One HTTP exchange with one endpoint. The default uses `fetch`; the command line has its own, for unix sockets. */

export type Method = 'GET' | 'HEAD' | 'PUT' | 'POST' | 'PATCH' | 'DELETE'
export type HeaderMap = Readonly<Record<string, string>>

export interface HttpRequest {
  readonly method: Method
  /** percent-encoded, with the query */
  readonly path: string
  readonly headers?: HeaderMap | undefined
  readonly body?: Uint8Array | undefined
}

/** A response whose body has not been read yet. */
export interface OpenAnswer {
  readonly status: number
  /** names in lower case */
  readonly headers: HeaderMap
  readonly chunks: AsyncIterable<Uint8Array>
}

export interface Answer extends Omit<OpenAnswer, 'chunks'> {
  readonly body: Uint8Array
  /** An earlier attempt of this request was left unanswered. */
  readonly inDoubt: boolean
}

/** Rejects with `NotConnected` if nothing was sent, and with a `TypeError` if the request cannot be sent to any endpoint. */
export type Transport = (
  endpoint: string,
  request: HttpRequest,
  signal: AbortSignal,
) => Promise<OpenAnswer>

/** No connection was made, so the request was certainly not sent. */
export class NotConnected extends Error {
  override readonly name = 'NotConnected'
}

/** Node's codes. Browsers do not say why a request failed. */
const NOT_CONNECTED = /^(?:ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$/
/**
 * `fetch` would resolve it: deleting the prefix `.` would delete all keys. nginx does so even between encoded slashes: the key
 * `../../shop` would take value and token to another location.
 */
export const DOT_SEGMENT: RegExp = /^[^?]*(?:\/|%2f)(?:\.|%2e){1,2}(?:[/?]|%2f|$)/i

export function fetchTransport(send: typeof fetch): Transport {
  return async (endpoint, { method, path, headers = {}, body }, signal) => {
    if (!path.startsWith('/') || DOT_SEGMENT.test(path)) {
      throw new TypeError(
        `the path ${path} must begin with a slash, and have no segment "." or ".."`,
      )
    }
    if (body && (method === 'GET' || method === 'HEAD'))
      throw new TypeError(`${method} takes no body`)
    const url = baseUrl(endpoint) + path
    const init = {
      method,
      headers: new Headers(headers),
      body: body ? new Uint8Array(body) : null,
      signal,
    }
    try {
      let response = await send(url, { ...init, redirect: 'manual' })
      // Browsers hide where a redirect leads, so they have to follow it themselves.
      if (response.type === 'opaqueredirect') response = await send(url, init)
      return {
        status: response.status,
        headers: headerMap(response.headers),
        chunks: chunksOf(response),
      }
    } catch (error) {
      throw networkError(error)
    }
  }
}

function networkError(error: unknown): Error {
  const { message, cause } = error as {
    message?: string
    cause?: { code?: string; message?: string }
  }
  const reason = cause?.message || cause?.code || message
  return NOT_CONNECTED.test(cause?.code ?? '') ? new NotConnected(reason) : new Error(reason)
}

function headerMap(headers: Headers): HeaderMap {
  const map: Record<string, string> = {}
  headers.forEach((value, name) => {
    map[name] = value
  })
  return map
}

/** The URL of an endpoint, without a slash at its end. @throws TypeError if it is malformed */
export function baseUrl(endpoint: string): string {
  const url = endpoint.includes('://') ? endpoint : `http://${endpoint}`
  if (/^https?:\/\/(?!unix:\/)[^/?#@][^?#@]*$/i.test(url) && URL.canParse(url))
    return url.replace(/\/+$/, '')
  throw new TypeError(
    `endpoint "${endpoint}": must be host:port, http://host:port or https://host:port`,
  )
}

export function isHttps(url: string): boolean {
  return /^https/i.test(url)
}

/** Not every browser can iterate over a stream. */
async function* chunksOf({ body }: Response): AsyncGenerator<Uint8Array> {
  const reader = body?.getReader()
  while (reader) {
    const { done, value } = await reader.read().catch(error => Promise.reject(networkError(error)))
    if (done) return
    yield value
  }
}

export async function readWhole({ status, headers, chunks }: OpenAnswer): Promise<Answer> {
  const parts: Uint8Array[] = []
  for await (const chunk of chunks) parts.push(chunk)
  const body = new Uint8Array(parts.reduce((bytes, part) => bytes + part.length, 0))
  let at = 0
  for (const part of parts) {
    body.set(part, at)
    at += part.length
  }
  return { status, headers, body, inDoubt: false }
}
