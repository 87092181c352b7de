/** Serves the files of a module's `assets` from memory. They are public, so this comes before `public` and `authenticate`. */
import { isUtf8 } from 'node:buffer'
import { hash } from 'node:crypto'
import { getMimeType } from 'hono/utils/mime'
import { parsedOrNull } from '../../shared/lib/parsed-or-null.ts'
import type { Caller } from '../contract/caller.ts'
import type { PlainRequest, PlainResponse } from '../contract/plain-routes.ts'
import type { Operations } from '../operations.ts'

const INDEX = 'index.html'
const NO_BODY = new Uint8Array(0)

/** The contents of the files, by their paths below the folder. */
export type AssetContents = ReadonlyMap<string, Uint8Array>

interface Asset {
  readonly body: Uint8Array
  readonly type: string
  readonly etag: string
}

export class Assets {
  /** By their decoded paths, which begin with a slash. */
  readonly #files = new Map<string, Asset>()
  readonly #operations: Operations
  readonly #public: readonly string[]

  constructor(contents: AssetContents, operations: Operations, publicNames: readonly string[]) {
    this.#operations = operations
    this.#public = publicNames
    for (const [name, body] of contents) {
      const asset = { body, type: typeOf(name, body), etag: `"${hash('sha1', body, 'base64url')}"` }
      this.#files.set(`/${name}`, asset)
      // macOS may store "é" as two characters, whereas links have one.
      if (!contents.has(name.normalize())) this.#files.set(`/${name.normalize()}`, asset)
    }
  }

  /** Null if the request is not for a file. The names of the headers are in lower case. */
  responseTo(
    { method, path, search }: Pick<PlainRequest, 'method' | 'path' | 'search'>,
    { isVisitor, headers }: Caller,
  ): PlainResponse | null {
    if (method !== 'GET' && method !== 'HEAD') return null
    // A site's `--auth-url` sends this header, and would take a file's 200 for admission.
    if (headers['x-auth-request-redirect'] !== undefined) return null
    if (this.#isQuery(path.slice(1), isVisitor)) return null
    const decoded = parsedOrNull(() => decodeURIComponent(Buffer.from(path, 'latin1').toString()))
    if (decoded === null) return null
    const asset = this.#files.get(decoded.endsWith('/') ? decoded + INDEX : decoded)
    if (asset !== undefined) return fileResponse(asset, method, headers['if-none-match'])
    if (!this.#files.has(`${decoded}/${INDEX}`)) return null
    // The page's relative links need the slash. A relative location fits wherever the module is published.
    const location = `.${path.slice(path.lastIndexOf('/'))}/${search}`
    return { status: 301, headers: { location }, body: NO_BODY }
  }

  /** For a visitor, a query that is not public does not exist. */
  #isQuery(name: string, isVisitor: boolean): boolean {
    if (this.#operations.get(name)?.kind !== 'query') return false
    return !isVisitor || this.#public.includes(name)
  }
}

function fileResponse({ body, type, etag }: Asset, method: string, known = ''): PlainResponse {
  // A browser asks again before each use, so a deployment shows at once.
  const validation = { etag, 'cache-control': 'no-cache' }
  // This also matches the weak form, which nginx makes of the ETag when it compresses.
  if (known === '*' || known.includes(etag))
    return { status: 304, headers: validation, body: NO_BODY }
  const headers = { ...validation, 'content-type': type, 'content-length': String(body.length) }
  return { status: 200, headers, body: method === 'HEAD' ? NO_BODY : body }
}

function typeOf(name: string, body: Uint8Array): string {
  const type = getMimeType(name) ?? 'application/octet-stream'
  // The header would overrule the encoding that the file declares.
  return isUtf8(body) ? type : type.replace('; charset=utf-8', '')
}
