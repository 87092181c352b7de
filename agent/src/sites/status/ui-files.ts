/**
 * Serves the files of the web page below `/ui/`. `scripts/build-ui.ts` builds them from `agent/ui`.
 * They contain no data of the cluster, so they need no permission. Each file is read and compressed
 * once, at its first request.
 */
import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { PACKAGE_ROOT } from '../../lib/os/package-files.ts'
import type { Handler } from '../../platform/http/exchange.ts'
import { type Reply, refuse } from '../../platform/http/reply.ts'

const FOLDER = join(PACKAGE_ROOT, 'agent/dist/ui')

/** Only these files are served. */
const CONTENT_TYPES: ReadonlyMap<string, string> = new Map([
  ['index.html', 'text/html; charset=utf-8'],
  ['app.js', 'text/javascript; charset=utf-8'],
  ['charts.js', 'text/javascript; charset=utf-8'],
  ['app.css', 'text/css; charset=utf-8'],
  ['icon.svg', 'image/svg+xml'],
  ['font.woff2', 'font/woff2'],
  ['licences.txt', 'text/plain; charset=utf-8'],
])

/**
 * The Content-Security-Policy. Its last two directives require Trusted Types but forbid creating
 * any. So the browser refuses to parse any string as HTML.
 */
const POLICY = [
  "default-src 'none'",
  ...['script', 'style', 'img', 'font', 'connect'].map(kind => `${kind}-src 'self'`),
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
].join('; ')

const HEADERS = {
  'Content-Security-Policy': POLICY,
  'Cross-Origin-Opener-Policy': 'same-origin',
  'Referrer-Policy': 'same-origin',
  'X-Content-Type-Options': 'nosniff',
  'Cache-Control': 'no-cache',
  Vary: 'Accept-Encoding',
}

const REDIRECT: Reply = {
  status: 302,
  headers: { Location: 'ui/', 'Content-Length': '0' },
  body: '',
}

/** Matches `gzip` in Accept-Encoding, unless it has `q=0`. */
const ACCEPTS_GZIP = /\bgzip\b(?!\s*;\s*q=0(?:\.0*)?\s*(?:,|$))/i

interface UiFile {
  readonly plain: Buffer
  readonly gzipped: Buffer
  readonly etag: string
}

const loaded = new Map<string, UiFile>()

export const getUiFile: Handler = async (_api, { target, head, incoming }) => {
  if (target.path === '/ui') return REDIRECT
  const name = target.path.slice('/ui/'.length) || 'index.html'
  const type = CONTENT_TYPES.get(name)
  if (type === undefined) return refuse(404, 'NOT_FOUND', 'no such file; the page is at /ui/')

  const { plain, gzipped, etag } = loaded.get(name) ?? (await load(name))
  const headers = { ...HEADERS, ETag: etag }
  if (head.ifNoneMatch === etag) return { status: 304, headers, body: '' }

  const acceptsGzip = ACCEPTS_GZIP.test(String(incoming.headers['accept-encoding']))
  const body = acceptsGzip && gzipped.length < plain.length ? gzipped : plain
  const content = {
    'Content-Type': type,
    'Content-Length': String(body.length),
    ...(body === gzipped && { 'Content-Encoding': 'gzip' }),
  }
  return { status: 200, headers: { ...headers, ...content }, body }
}

async function load(name: string): Promise<UiFile> {
  const { gzip } = await import('node:zlib')
  const plain = await readFile(join(FOLDER, name))
  const etag = `W/"${createHash('sha256').update(plain).digest('base64url')}"`
  const file = { plain, gzipped: await promisify(gzip)(plain, { level: 9 }), etag }
  loaded.set(name, file)
  return file
}
