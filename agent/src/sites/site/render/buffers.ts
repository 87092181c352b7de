/**
 * Renders the sizes of the buffers into which nginx reads a backend's response. If the response
 * headers do not fit into the first buffer, nginx responds with 502, so sites get a larger buffer
 * than nginx's default. `inherited` holds the directives of the operator's `http {}`.
 */
import { directive, type Statements, when } from '../../compiler/output/directives.ts'
import { bytesOfSize } from '../../model/sites/sizes.ts'
import type { SiteContext } from './context.ts'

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
