/** Controls whether nginx buffers a body before it passes it on. For gRPC it never does. */
import {
  comment,
  directive,
  entry,
  ifBlock,
  type Statement,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import { template } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import type { SiteScope } from './context.ts'
import { moduleOf } from './protocols.ts'
import { namedMap } from './variables.ts'

/**
 * Detects a request body of unknown length. In HTTP/2 and HTTP/3, no header announces such a body.
 */
export const HAS_UNKNOWN_LENGTH = namedMap(
  'rn_no_length',
  template`$http_content_length:$http_transfer_encoding:$server_protocol:$request_method`,
  [entry('~^:(?:[^:]|:HTTP/[23][^:]*:(?:POST|PUT|PATCH)$)', 1)],
)

/** A site that never sets the option keeps the setting of the operator's `http {}`. */
export function requestBuffering(location: SiteLocation, { locations }: SiteScope): Statements {
  const module = moduleOf(location)
  const isUsed = locations.some(each => each.bufferRequests !== undefined)
  return when(
    isUsed && module !== 'grpc',
    directive(`${module}_request_buffering`, location.bufferRequests === false ? 'off' : 'on'),
  )
}

/**
 * FastCGI announces the body's length first. Without a length, PHP would treat the body as empty,
 * and store an empty file.
 */
export function needsLength(location: SiteLocation): boolean {
  return location.bufferRequests === false && moduleOf(location) === 'fastcgi'
}

export function lengthGuard(location: SiteLocation): Statements {
  return when(needsLength(location), ifBlock([HAS_UNKNOWN_LENGTH], [directive('return', 411)]))
}

/**
 * Turns response buffering on, which the server block has off. A location with the cache does not
 * need this, because the cache turns it on.
 */
export function responseBuffering(location: SiteLocation, { form }: SiteScope): Statements {
  if (!location.bufferResponses) return []
  const module = moduleOf(location)
  return [
    directive(`${module}_buffering`, 'on'),
    // The upstream block of a plain site keeps no idle connections, so this ties up no worker of
    // php-fpm.
    ...when<Statement>(
      module === 'fastcgi' && form.isPlain,
      comment(
        'With this, nginx passes on what PHP flushes. gzip, and TLS without HTTP/2, still hold it.',
      ),
      directive('fastcgi_keep_conn', 'on'),
    ),
  ]
}
