/**
 * Renders the options `bufferRequests` and `bufferResponses`, which say whether nginx collects a
 * body before it passes it on. nginx never buffers gRPC, so gRPC locations get none of these lines.
 *
 * `moduleOf` returns the nginx module for a location's backends: `proxy`, `grpc`, `fastcgi` or
 * `uwsgi`.
 */
import {
  comment,
  directive,
  entry,
  returnIf,
  type Statement,
  type Statements,
  when,
} from '../../compiler/output/directives.ts'
import { template } from '../../compiler/output/values.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import { bytesOfSize } from '../../model/sites/sizes.ts'
import type { SiteContext, SiteScope } from './context.ts'
import { nginxModuleOf } from './protocols.ts'
import { namedMap } from './variables.ts'

/**
 * This variable is 1 for a request body of unknown length. In HTTP/1.1, such a request has a
 * `Transfer-Encoding` and no `Content-Length`. HTTP/2 and HTTP/3 have no `Transfer-Encoding`, so
 * there the variable is 1 for every POST, PUT or PATCH without a `Content-Length`.
 */
export const HAS_UNKNOWN_LENGTH = namedMap(
  'rn_no_length',
  template`$http_content_length:$http_transfer_encoding:$server_protocol:$request_method`,
  [entry('~^:(?:[^:]|:HTTP/[23][^:]*:(?:POST|PUT|PATCH)$)', 1)],
)

/**
 * Returns the `*_request_buffering` line. A site that sets `bufferRequests` nowhere gets no line,
 * and so keeps the setting of the operator's `http {}`.
 */
export function requestBuffering(location: SiteLocation, { locations }: SiteScope): Statements {
  const module = nginxModuleOf(location)
  const isUsed = locations.some(other => other.bufferRequests !== undefined)
  return when(
    isUsed && module !== 'grpc',
    directive(`${module}_request_buffering`, location.bufferRequests === false ? 'off' : 'on'),
  )
}

/**
 * Returns true if the location must refuse a body of unknown length with 411. FastCGI needs the
 * length before the body, and nginx learns the length only by buffering the body. Without
 * buffering, PHP would treat such a body as empty, and store an empty file.
 */
export function requiresContentLength(location: SiteLocation): boolean {
  return location.bufferRequests === false && nginxModuleOf(location) === 'fastcgi'
}

export function lengthGuard(location: SiteLocation): Statements {
  return when(requiresContentLength(location), returnIf(411, HAS_UNKNOWN_LENGTH))
}

/**
 * Returns the lines for the option `bufferResponses`. They override the server block, which turns
 * buffering off. A location with a cache gets its buffering from cache.ts instead.
 */
export function responseBuffering(location: ResolvedLocation, scope: SiteScope): Statements {
  if (!location.bufferResponses) return []
  return [directive(`${nginxModuleOf(location)}_buffering`, 'on'), ...phpFlushes(location, scope)]
}

/**
 * Returns the lines with which nginx passes on what PHP flushes, although it buffers. uwsgi has no
 * equivalent: nginx passes its output on only in full buffers.
 */
function phpFlushes(location: ResolvedLocation, { form, inherited }: SiteScope): Statements {
  // With `fastcgi_keep_conn`, an idle connection occupies a worker of php-fpm. Only ordinary
  // `upstream` blocks (`form.isPlain`) close such connections.
  if (nginxModuleOf(location) !== 'fastcgi' || !form.isPlain) return []
  // The snippets declare this variable if their script has the filter.
  const hasFilter = inherited.get('js_var')?.includes('$rn_flushed')
  return [
    comment('With this, nginx takes each part of the output as soon as PHP flushes it.'),
    directive('fastcgi_keep_conn', 'on'),
    ...when<Statement>(
      location.isBufferedByDefault && hasFilter,
      comment('gzip, and TLS without HTTP/2, would still hold it. The filter cannot read files.'),
      directive('js_body_filter', 'raft_site.more.variables.flush', 'buffer_type=buffer'),
      directive('sendfile', 'off'),
    ),
  ]
}

// Renders the sizes of the buffers into which nginx reads a backend's response. If the response
// headers do not fit into the first buffer, nginx responds with 502, so sites get a larger buffer
// than nginx's default. `inherited` holds the directives of the operator's `http {}`.

/**
 * Size of the header buffer. Logins set several large cookies, and Authentik responds with a whole
 * token in a header.
 */
const HEADERS_KB = 32

/**
 * Returns the buffer sizes for a module, or nothing if the operator's header buffer is already
 * large enough. nginx requires related sizes, such as `proxy_busy_buffers_size`, to fit the header
 * buffer. So each related size that the operator has set is overridden too.
 */
export function responseBuffers(
  module: 'proxy' | 'fastcgi' | 'uwsgi',
  { inherited }: SiteContext,
): Statements {
  const kilobytes = (name: string): number => kilobytesOf(inherited.get(`${module}_${name}`)?.[0])
  if (kilobytes('buffer_size') >= HEADERS_KB) return []

  const fileKb = kilobytes('max_temp_file_size')
  return [
    directive(`${module}_buffer_size`, `${HEADERS_KB}k`),
    directive(`${module}_buffers`, 8, '16k'),
    ...['busy_buffers_size', 'temp_file_write_size'].flatMap(name =>
      when(kilobytes(name) > 0, directive(`${module}_${name}`, '64k')),
    ),
    ...when(
      fileKb > 0 && fileKb < HEADERS_KB,
      directive(`${module}_max_temp_file_size`, `${HEADERS_KB}k`),
    ),
  ]
}

/** Returns the size line for gRPC, whose module has only one buffer. */
export function grpcBuffer({ inherited }: SiteContext): Statements {
  const isSmall = kilobytesOf(inherited.get('grpc_buffer_size')?.[0]) < HEADERS_KB
  return when(isSmall, directive('grpc_buffer_size', `${HEADERS_KB}k`))
}

function kilobytesOf(size = '0'): number {
  return bytesOfSize(size) / 1_024
}
