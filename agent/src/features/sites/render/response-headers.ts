/** The headers that visitors get. */
import { directive, type Statements, when } from '../../../compiler/output/directives.ts'
import { text, verbatim } from '../../../compiler/output/values.ts'
import type { SiteLocation } from '../../../model/sites/parts.ts'
import { SERVICE_COOKIE } from './access-service.ts'
import { cacheStatus, usesCache } from './cache.ts'
import type { SiteContext } from './context.ts'
import { moduleOf } from './protocols.ts'

/** The site's own headers replace those of the backends. */
export function hiddenResponseHeaders(location: SiteLocation): Statements {
  const names = Object.keys(location.headers ?? {})
  return names.map(name => directive(`${moduleOf(location)}_hide_header`, verbatim(name)))
}

/** One `add_header` hides all of the blocks around it, so those are repeated. */
export function responseHeaders(location: SiteLocation, context: SiteContext): Statements {
  const headers = Object.entries(location.headers ?? {})
  const names = new Set(headers.map(([name]) => name.toLowerCase()))
  const own = [
    ...headers.map(([name, value]) =>
      directive('add_header', verbatim(name), text(value), 'always'),
    ),
    ...when(location.access?.service, SERVICE_COOKIE),
    ...when(
      usesCache(location) && !names.has('x-cache'),
      directive('add_header', 'X-Cache', cacheStatus(location)),
    ),
  ]
  const hidden = [...context.hiddenHeaders].flatMap(([name, lines]) =>
    names.has(name) ? [] : lines,
  )
  return own.length === 0 ? [] : [...own, ...hidden]
}
