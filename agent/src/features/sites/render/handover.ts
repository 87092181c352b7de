/** Hands a request to a named location. No variable can turn nginx's buffering off, and `rewrite` cannot reach such a location. */
import {
  comment,
  directive,
  ifBlock,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import type { Value } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import { runsPhp } from '../../../model/sites/php.ts'
import { allowedUpgrade } from './upgrades.ts'

export function handOverStreams(location: SiteLocation, name: Value): Statements {
  const upgrade = allowedUpgrade(location)
  const onUpgrade = ifBlock(upgrade ? [upgrade] : ['$http_upgrade', '~*', 'websocket'], jump(name))
  return [
    comment('Streams go to a location without buffering and without the timeout.'),
    ...when(!runsPhp(location), onUpgrade),
    ifBlock(['$http_accept', '~', 'text/event-stream'], jump(name)),
  ]
}

export function handOverUncached(skipsCache: Value, name: Value): Statements {
  return [
    comment('The cache would buffer the responses that it cannot store too.'),
    ifBlock([skipsCache], jump(name)),
  ]
}

function jump(name: Value): Statements {
  return [directive('error_page', 418, '=', name), directive('return', 418)]
}
