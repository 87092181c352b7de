/**
 * Builds the CGI variables for the health check of a FastCGI (PHP) or uwsgi backend. They equal the
 * variables that nginx sends for a visitor (sites/site/render/cgi-params.ts), so the check runs
 * the same script. site-requests.ts calls `cgiSettingsFor` once for a site, and probe.ts calls
 * `buildCgiParams` for each request.
 */

import { SCRIPT_UNKNOWN } from '../model/pools/details.ts'
import { fileBaseOf, type ResolvedLocation } from '../model/sites/locations.ts'
import { checkedScript, decodedPath, headerParam, runsPhp } from '../model/sites/php.ts'
import {
  CheckFailure,
  type Exchange,
  exchange,
  headIn,
  type Protocol,
  type ResponseHead,
} from './checks/exchange.ts'
import type { SiteRequest } from './schema.ts'

/**
 * The CGI settings of a site. `php` has the document root and the script to run, and `params` has
 * the variables that the site sets in addition.
 */
type CgiSettings = NonNullable<SiteRequest['cgi']>

/**
 * Returns the CGI settings for the health check of `path`. In the result, `base` is the URL prefix
 * under which the site serves the application. Returns null if no script handles `path`.
 * @param location a location that uses FastCGI or uwsgi
 */
export function cgiSettingsFor(location: ResolvedLocation, path: string): CgiSettings | null {
  // With `strip`, the site removes the prefix `base` from a path before the application sees it.
  // `phpRoot` is the document root as PHP sees it.
  const { strip, base, directory = '', phpRoot = directory, params = {} } = location
  if (!runsPhp(location)) return { protocol: 'uwsgi', base: strip ? base : '', params }
  // This is the script that `path` names, or else the front controller, such as `/index.php`.
  const script = checkedScript(path, location)
  const root = phpRoot.replace(/\/+$/, '')
  if (script === null) return null
  // `fileBaseOf` returns the URL prefix that is not part of the files' paths.
  const fileBase = fileBaseOf(location)
  // nginx sends `phpRoot` as it is. A fixed script tells `rootToResolve` to do the same.
  const fixed = location.phpRoot !== undefined && { SCRIPT_FILENAME: root + script }
  return {
    protocol: 'fastcgi',
    base: fileBase,
    php: { root, script },
    params: { ...fixed, ...params },
  }
}

/**
 * Returns the document root whose links nginx resolves for each request, or null if there is none.
 * A check must resolve them too. After a deployment has switched a link such as `current`, PHP's
 * caches would otherwise keep running the previous release for the check.
 */
export function rootToResolve(cgi: CgiSettings | undefined): string | null {
  return cgi?.php && !('SCRIPT_FILENAME' in cgi.params) ? cgi.php.root : null
}

/**
 * Returns all CGI variables of one request.
 * @param target the path below `base`, with its query, such as `/health?full=1`
 */
export function buildCgiParams(
  { base, php, params }: CgiSettings,
  headers: SiteRequest['headers'],
  target: string,
): Record<string, string> {
  const headerParams: Record<string, string | undefined> = Object.fromEntries(
    Object.entries(headers).map(([name, value]) => [headerParam(name), value]),
  )
  const { HTTP_HOST: host = '', HTTP_X_FORWARDED_PROTO: scheme = 'http' } = headerParams
  const { HTTP_X_REAL_IP: address } = headerParams
  const [name, port = scheme === 'https' ? '443' : '80'] = host.split(':')

  const path = decodedPath(target)

  const omittedIfEmpty = {
    ...headerParams,
    // A `Proxy` header must not reach the application as this variable (httpoxy).
    HTTP_PROXY: '',
    REQUEST_METHOD: 'GET',
    REQUEST_URI: encodeURI(base) + target,
    REQUEST_SCHEME: scheme,
    HTTPS: scheme === 'https' ? 'on' : '',
    SERVER_PROTOCOL: 'HTTP/1.1',
    SERVER_NAME: name,
    SERVER_PORT: port,
    REMOTE_ADDR: address,
    ...(php ? scriptParams(php, base, path) : { SCRIPT_NAME: base, PATH_INFO: path }),
    ...params,
  }
  return {
    QUERY_STRING: target.replace(/^[^?]*\??/, ''),
    CONTENT_TYPE: '',
    CONTENT_LENGTH: '',
    ...Object.fromEntries(Object.entries(omittedIfEmpty).filter(([, value]) => value)),
  }
}

/** Returns the variables that tell PHP which script to run. */
function scriptParams(
  { root, script }: NonNullable<CgiSettings['php']>,
  base: string,
  path: string,
): Record<string, string> {
  const pathInfo = path.startsWith(`${script}/`) ? path.slice(script.length) : ''
  return {
    GATEWAY_INTERFACE: 'CGI/1.1',
    SERVER_SOFTWARE: 'nginx',
    SERVER_ADDR: '127.0.0.1',
    REDIRECT_STATUS: '200',
    DOCUMENT_ROOT: root,
    DOCUMENT_URI: base + script + pathInfo,
    SCRIPT_FILENAME: root + script,
    SCRIPT_NAME: base + script,
    PATH_INFO: pathInfo,
  }
}

// The encoding of the request, which has no body, and the search for the head of the response. checks/exchange.ts sends it.

type CgiProtocol = 'fastcgi' | 'uwsgi'

interface Codec extends Protocol {
  encode(params: readonly (readonly [name: Buffer, value: Buffer])[]): Buffer
}

/** The maximum size of a uwsgi packet's body, whose length field has 16 bits. */
const PACKET_BYTES_MAX = 0xffff
/** The protocol version, four record types, and the size of a record's header. */
const FASTCGI = { version: 1, begin: 1, params: 4, stdin: 5, stdout: 6, headBytes: 8 } as const
/** The body of FCGI_BEGIN_REQUEST: the role FCGI_RESPONDER, without keep-alive. */
const AS_RESPONDER = Buffer.from([0, 1, 0, 0, 0, 0, 0, 0])
/** php-fpm's own response for a script that is missing, or that it may not read. Its logging may be off. */
const FPM_NO_SCRIPT = /\r\n\r\n(?:File not found|No input file specified)\.\n/
const EMPTY = Buffer.alloc(0)

const CODECS: Readonly<Record<CgiProtocol, Codec>> = {
  fastcgi: {
    closedText: 'connection closed without a response in FastCGI',
    // Each parameter gets a record of its own, because php-fpm cannot read a parameter that is
    // split between two records.
    encode: params =>
      Buffer.concat([
        fastcgiRecord(FASTCGI.begin, AS_RESPONDER),
        ...params.map(pair =>
          fastcgiRecord(FASTCGI.params, Buffer.concat([...pair.map(fastcgiLength), ...pair])),
        ),
        fastcgiRecord(FASTCGI.params, EMPTY),
        fastcgiRecord(FASTCGI.stdin, EMPTY),
      ]),
    headOf: received => headIn(decodeFastcgiStdout(Buffer.from(received, 'latin1'))),
    causeOf: received => (FPM_NO_SCRIPT.test(received) ? SCRIPT_UNKNOWN : undefined),
  },
  uwsgi: {
    closedText: 'connection closed without a response in uwsgi',
    encode(params) {
      const body = Buffer.concat(params.flat().flatMap(text => [uwsgiLength(text), text]))

      // The header of a uwsgi packet is modifier1, the length of the body, and modifier2.
      return Buffer.concat([Buffer.of(0), uwsgiLength(body), Buffer.of(0), body])
    },
    headOf: headIn,
  },
}

/** @throws CheckFailure, NoResponse */
export function sendCgi(
  target: Exchange,
  protocol: CgiProtocol,
  params: Readonly<Record<string, string>>,
): Promise<ResponseHead> {
  const codec = CODECS[protocol]
  const pairs = Object.entries(params).map(
    ([key, value]) => [Buffer.from(key), Buffer.from(value)] as const,
  )
  return exchange(
    { endpoint: target.endpoint, deadline: target.deadline },
    codec,
    codec.encode(pairs),
  )
}

/** Returns a FastCGI record with the request id 1 and no padding. */
function fastcgiRecord(type: number, content: Buffer): Buffer {
  const head = Buffer.from([FASTCGI.version, type, 0, 1, 0, 0, 0, 0])
  head.writeUInt16BE(content.length, 4)
  return Buffer.concat([head, content])
}

/** Encodes a length in one byte if it is below 128, and else in four bytes with the top bit set. */
function fastcgiLength({ length }: Buffer): Buffer {
  if (length < 0x80) return Buffer.of(length)
  const bytes = Buffer.alloc(4)
  bytes.writeUInt32BE(0x8000_0000 + length)
  return bytes
}

/** Joins the contents of the FCGI_STDOUT records. @throws CheckFailure */
function decodeFastcgiStdout(received: Buffer): string {
  let text = ''
  for (let offset = 0; offset + FASTCGI.headBytes <= received.length;) {
    if (received[offset] !== FASTCGI.version) throw new CheckFailure('the response is not FastCGI')

    // The header has the type in byte 1, the content's length in bytes 4 and 5, and the padding's
    // length in byte 6.
    const start = offset + FASTCGI.headBytes
    const end = start + received.readUInt16BE(offset + 4)
    if (received[offset + 1] === FASTCGI.stdout) text += received.toString('latin1', start, end)
    offset = end + received.readUInt8(offset + 6)
  }
  return text
}

function uwsgiLength({ length }: Buffer): Buffer {
  if (length > PACKET_BYTES_MAX) throw new CheckFailure('the request is too large for uwsgi')
  const bytes = Buffer.alloc(2)
  bytes.writeUInt16LE(length)
  return bytes
}
