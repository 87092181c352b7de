/**
 * Renders the lines by which a location passes some requests on to a named location: WebSockets,
 * event streams, and requests that bypass the cache. These requests must not be buffered. They need
 * another location, because nginx can turn buffering off only for a whole location. cache.ts has
 * a further case. locations.ts writes the named locations.
 */
import {
  comment,
  directive,
  ifBlock,
  type Statements,
  when,
} from '../../compiler/output/directives.ts'
import type { Value } from '../../compiler/output/values.ts'
import type { SiteLocation } from '../../model/sites/parts.ts'
import { runsPhp } from '../../model/sites/php.ts'
import { allowedUpgrade } from './request-headers.ts'

/** Sends WebSockets, other allowed upgrades and event streams to the location `name`. */
export function handOverStreams(location: SiteLocation, name: Value): Statements {
  // If the location allows only WebSocket upgrades, `upgrade` is null and the `Upgrade` header is
  // tested directly. Otherwise `upgrade` is an nginx variable that is not empty if the request asks
  // for an allowed protocol.
  const upgrade = allowedUpgrade(location)
  const onUpgrade = ifBlock(upgrade ? [upgrade] : ['$http_upgrade', '~*', 'websocket'], jump(name))
  return [
    comment('Streams go to a location without buffering and without the timeout.'),
    ...when(!runsPhp(location), onUpgrade),
    ifBlock(['$http_accept', '~', 'text/event-stream'], jump(name)),
  ]
}

/**
 * Returns the lines that jump to a named location. `rewrite` cannot reach a named location. So the
 * lines return the otherwise unused status 418, and make the named location the error page for 418.
 */
export function jump(name: Value): Statements {
  return [directive('error_page', 418, '=', name), directive('return', 418)]
}

/** Sends a request to the location `name`, if there is one, and if the variable `condition` is not empty. */
export function handOver(note: string, condition: Value, name: Value | null): Statements {
  return name === null ? [] : [comment(note), ifBlock([condition], jump(name))]
}
