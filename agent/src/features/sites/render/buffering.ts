/** Whether nginx collects a body before it passes it on. For gRPC it never does. */
import {
  directive,
  entry,
  ifBlock,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import { template } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import type { SiteScope } from './context.ts'
import { moduleOf } from './protocols.ts'
import { namedMap } from './variables.ts'

/** In HTTP/2 and 3, no header announces such a body. */
export const HAS_UNKNOWN_LENGTH = namedMap(
  'rn_no_length',
  template`$http_content_length:$http_transfer_encoding:$server_protocol:$request_method`,
  [entry('~^:(?:[^:]|:HTTP/[23][^:]*:(?:POST|PUT|PATCH)$)', 1)],
)

/** A site that never names the option keeps what the operator's `http {}` says. */
export function requestBuffering(location: SiteLocation, { locations }: SiteScope): Statements {
  const module = moduleOf(location)
  const isUsed = locations.some(each => each.bufferRequests !== undefined)
  return when(
    isUsed && module !== 'grpc',
    directive(`${module}_request_buffering`, location.bufferRequests === false ? 'off' : 'on'),
  )
}

/** FastCGI announces the length first. Without one, PHP would take the body for empty, and store an empty file. */
export function needsLength(location: SiteLocation): boolean {
  return location.bufferRequests === false && moduleOf(location) === 'fastcgi'
}

export function lengthGuard(location: SiteLocation): Statements {
  return when(needsLength(location), ifBlock([HAS_UNKNOWN_LENGTH], [directive('return', 411)]))
}

/** The server has it off. The cache turns it on by itself. */
export function responseBuffering(location: SiteLocation): Statements {
  const { bufferResponses, cache } = location
  return when(bufferResponses && !cache, directive(`${moduleOf(location)}_buffering`, 'on'))
}
