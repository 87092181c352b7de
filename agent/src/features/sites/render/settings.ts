/**
 * The directives that a location inherits from its server block. A location repeats a group of them
 * only if its own differ.
 */

import { isDeepStrictEqual } from 'node:util'
import { directive, type Statements, when } from '../../../compiler/output/directives.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { accessDirectives } from './access.ts'
import { queryLogging } from './access-log.ts'
import { signInErrorPage } from './access-service.ts'
import { backendTls } from './backend-tls.ts'
import { requestBuffering } from './buffering.ts'
import { compression, noTransform } from './compression.ts'
import { connectionLimits } from './connection-limit.ts'
import type { SiteScope } from './context.ts'
import { locationErrorPages } from './error-pages.ts'
import { timeouts } from './proxy.ts'
import { requestHeaders } from './request-headers.ts'
import { hiddenResponseHeaders, responseHeaders } from './response-headers.ts'
import { bodySize } from './temporary-files.ts'

/**
 * A location for which `render` returns nothing inherits the server block's directives. So a
 * default must be written out.
 */
interface Group {
  readonly render: (location: ResolvedLocation, scope: SiteScope) => Statements
  /** Whether only locations with a pool get this group. */
  readonly needsPool?: true
  /**
   * Whether the server block may use the group of any location, because every location that needs
   * it has its own complete group. By default, the server block uses the site's own.
   */
  readonly isShared?: true
}

const GROUPS: readonly Group[] = [
  { render: bodySize },
  { render: compression },
  { render: noTransform },
  { render: timeouts, needsPool: true, isShared: true },
  { render: requestBuffering, needsPool: true, isShared: true },
  { render: requestHeaders, needsPool: true, isShared: true },
  { render: backendTls, needsPool: true, isShared: true },
  { render: hiddenResponseHeaders, needsPool: true },
  { render: responseHeaders },
]

export class Settings {
  readonly #scope: SiteScope
  /** The server block's directives, in the order of `GROUPS`. */
  readonly #inherited: readonly Statements[]

  constructor(scope: SiteScope) {
    this.#scope = scope
    this.#inherited = GROUPS.map(group => this.#forServer(group))
  }

  get ofServer(): Statements {
    return this.#inherited.flat()
  }

  /** @param hasPassed true if the request has passed the access rules in another location */
  of(location: ResolvedLocation, hasPassed = false): Statements {
    const outer = this.#scope.locations[0].access
    const access = hasPassed ? undefined : location.access
    const differing = GROUPS.flatMap((group, at) => {
      const own = this.#render(group, location)
      return isDeepStrictEqual(own, this.#inherited[at]) ? [] : own
    })
    return [
      ...(access === outer ? [] : accessDirectives(access, outer, this.#scope)),
      ...(hasPassed ? [] : signInErrorPage(location)),
      ...locationErrorPages(location, this.#scope),
      ...(this.#scope.defaults?.share(differing) ?? differing),
      ...when(
        opensFiles(location) && this.#scope.form.isPlain,
        directive('open_file_cache', 'off'),
      ),
      ...queryLogging(location, this.#scope),
      ...connectionLimits(location, this.#scope),
    ]
  }

  #forServer(group: Group): Statements {
    const { locations } = this.#scope
    for (const location of group.isShared ? locations : [locations[0]]) {
      const statements = this.#render(group, location)
      if (statements.length > 0) return statements
    }
    return []
  }

  #render({ render, needsPool }: Group, location: ResolvedLocation): Statements {
    return needsPool && location.pool === undefined ? [] : render(location, this.#scope)
  }
}

/**
 * The server block has `open_file_cache` on for its marker file. With that cache, a changed file
 * would be served wrongly for a second.
 */
function opensFiles({ directory, cache }: ResolvedLocation): boolean {
  return directory !== undefined || Boolean(cache)
}
