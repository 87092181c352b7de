import { isUtf8 } from 'node:buffer'
import { createHash } from 'node:crypto'
import { type Context, Hono } from 'hono'
import { bufferOf, percentDecode } from '../../../lib/os/buffers.ts'
import { assert } from '../../../lib/pure/assert.ts'
import type { MachineHost, WebApp } from '../../../sdk/machine/contract/api.ts'
import {
  decodeKeys,
  decodeRow,
  encodeCommand,
  encodeQuery,
  KEY_BYTES_MAX,
  LIST_MAX,
  VALUE_BYTES_MAX,
} from './codec.ts'

const LIST_DEFAULT = 100

/** `PUT`, `GET` and `DELETE /keys/<key>`, and `GET /keys?prefix=&after=&limit=` for a list. Keys are bytes. */
export function levelRoutes(host: MachineHost): WebApp {
  return new Hono()
    .get('/keys', async c => {
      const limit = Number(c.req.query('limit') ?? LIST_DEFAULT)
      if (!Number.isInteger(limit) || limit < 1 || limit > LIST_MAX) {
        return refused(c, {
          status: 400,
          code: 'BAD_LIMIT',
          detail: `limit must be an integer from 1 to ${LIST_MAX}`,
        })
      }
      const prefix = queryBytes(c, 'prefix')
      const last = queryBytes(c, 'after')
      const after = last.length === 0 ? AFTER_TOMBSTONES : last
      const query = encodeQuery({ kind: 'list', prefix, after, limit })
      const keys = decodeKeys(await host.query(c.req.raw, query))
      return c.json({ keys: keys.map(({ key, ...rest }) => ({ ...nameOf(key), ...rest })) })
    })
    .get('/keys/:key{.+}', async c => {
      const row = await readKey(host, keyOf(c))
      if (row === null) {
        return refused(c, { status: 404, code: 'KEY_NOT_FOUND', detail: 'there is no such key' })
      }
      return c.body(Uint8Array.from(row.value), 200, {
        'Content-Type': 'application/octet-stream',
        'X-Create-Index': String(row.createIndex),
        'X-Modify-Index': String(row.modifyIndex),
      })
    })
    .put('/keys/:key{.+}', async c => {
      const { key } = keyOf(c)
      const value = new Uint8Array(await c.req.arrayBuffer())
      if (value.length > VALUE_BYTES_MAX) {
        const detail = `the value has ${value.length} bytes; at most ${VALUE_BYTES_MAX} are allowed`
        return refused(c, { status: 413, code: 'TOO_LARGE', detail })
      }
      if (key.length > KEY_BYTES_MAX) return keyTooLong(c)
      await host.propose(c.req.raw, encodeCommand({ kind: 'put', key, value }))
      return c.body(null, 204)
    })
    .delete('/keys/:key{.+}', async c => {
      const url = keyOf(c)
      if (url.key.length > KEY_BYTES_MAX) return keyTooLong(c)
      await deleteKey(host, url)
      return c.body(null, 204)
    })
    .notFound(c =>
      refused(c, {
        status: 404,
        code: 'NOT_FOUND',
        detail: 'unknown route; use /keys or /keys/<key>',
      }),
    )
}

/** The key in the path. Hono's own parameters are text, in which bytes that are not UTF-8 stay escaped. */
function keyOf({ req }: Context): KeyInUrl {
  const { pathname } = new URL(req.url)
  const key = decoded(pathname.slice(pathname.indexOf('/', 1) + 1))
  return { request: req.raw, key, escaped: Buffer.from(req.param('key') ?? '') }
}

/** A parameter of the query; empty if it is missing. */
function queryBytes({ req }: Context, name: string): Buffer {
  const parts = new URL(req.url).search.slice(1).split('&')
  const found = parts.find(part => part.startsWith(`${name}=`)) ?? ''
  return decoded(found.slice(name.length + 1).replaceAll('+', ' '))
}

/** The agent refuses requests with malformed escapes before. */
function decoded(text: string): Buffer {
  const bytes = percentDecode(text)
  assert(bytes !== null, 'every percent sign begins a valid escape')
  return bytes
}

/** Different keys may have the same text, so one that is not UTF-8 is also sent as base64. */
function nameOf(bytes: Uint8Array): { readonly key: string; readonly keyBase64?: string } {
  const key = bufferOf(bytes)
  const text = key.toString()
  return isUtf8(key) ? { key: text } : { key: text, keyBase64: key.toString('base64') }
}

function keyTooLong(c: Context): Response {
  const detail = `a key may have at most ${KEY_BYTES_MAX} bytes`
  return refused(c, { status: 400, code: 'KEY_TOO_LONG', detail })
}

function refused(
  c: Context,
  { status, ...problem }: { status: 400 | 404 | 413; code: string; detail: string },
): Response {
  const body = { type: 'about:blank', status, ...problem, retryable: false }
  return c.body(`${JSON.stringify(body)}\n`, status, { 'Content-Type': 'application/problem+json' })
}

// Stored values with an escaped name: data of 1.0.0 have them for keys that are not UTF-8.
// Keys are bytes: `a%ff` ends with the byte FF, and `a%25ff` with the text "%ff". In those data, both have that text as their key, the
// escaped name. So a key that is not UTF-8 and has no value shows the value of its escaped name. Writes always go to the
// bytes, because the escaped name may be a key of its own.
// Deleting the bytes must not uncover the older value. So that deletion leaves a tombstone, which separates the two keys for
// good. Tombstones begin with NUL, which no URL may contain.

/** Sorts after all tombstones, and before all keys of clients. */
const AFTER_TOMBSTONES: Buffer = Buffer.of(0, 0xff)

/** The key in a request's URL. */
interface KeyInUrl {
  readonly request: Request
  readonly key: Buffer
  /** the escaped name of the key */
  readonly escaped: Buffer
}

type Row = ReturnType<typeof decodeRow>

export async function readKey(host: MachineHost, url: KeyInUrl): Promise<Row> {
  return (await readRow(host, url.request, url.key)) ?? readEscaped(host, url)
}

/** Deletes the value that `readKey` finds. */
export async function deleteKey(host: MachineHost, url: KeyInUrl): Promise<void> {
  const { request, key, escaped } = url
  const requested = encodeCommand({ kind: 'delete', key })
  if ((await readEscaped(host, url)) !== null) {
    if ((await readRow(host, request, key)) === null) {
      await host.propose(request, encodeCommand({ kind: 'delete', key: escaped }), requested)
      return
    }
    // A repeated request would skip this command, and its Idempotency-Key would then not match.
    if (!request.headers.has('Idempotency-Key')) {
      const value = new Uint8Array(0)
      await host.propose(request, encodeCommand({ kind: 'put', key: tombstoneOf(key), value }))
    }
  }
  await host.propose(request, requested)
}

async function readEscaped(host: MachineHost, { request, key, escaped }: KeyInUrl): Promise<Row> {
  if (isUtf8(key)) return null
  const row = await readRow(host, request, escaped)
  return row === null || (await readRow(host, request, tombstoneOf(key))) !== null ? null : row
}

async function readRow(host: MachineHost, request: Request, key: Buffer): Promise<Row> {
  return decodeRow(await host.query(request, encodeQuery({ kind: 'get', key })))
}

function tombstoneOf(key: Buffer): Buffer {
  return Buffer.from(`\0${createHash('sha256').update(key).digest('hex')}`)
}
