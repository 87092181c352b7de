/** Whether nginx collects a body before it passes it on. gRPC never does. */
import { directive, type Statements, when } from '../../../compiler/output/directives.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import type { SiteScope } from './context.ts'
import { moduleOf } from './protocols.ts'

/** A site that never names the option keeps what the operator's `http {}` says. */
export function requestBuffering(location: SiteLocation, { locations }: SiteScope): Statements {
  const module = moduleOf(location)
  const isUsed = locations.some(each => each.bufferRequests !== undefined)
  return when(
    isUsed && module !== 'grpc',
    directive(`${module}_request_buffering`, location.bufferRequests === false ? 'off' : 'on'),
  )
}
