/**
 * Decides which settings, such as timeouts, headers and compression, go into a site's server block,
 * and which into each `location`.
 *
 * nginx inherits the lines of a directive such as `add_header` either all together or not at all.
 * So settings are handled in groups that are never split. The server block gets each group once,
 * and a location repeats a group only if its lines differ from the server block's.
 *
 * `scope.locations` has the site itself and then its paths, each with all options that it inherits.
 */

import { isDeepStrictEqual } from 'node:util'
import { directive, type Statements, when } from '../../compiler/output/directives.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { isProxied } from '../../model/sites/machines.ts'
import { accessDirectives } from './access.ts'
import { queryLogging } from './access-log.ts'
import { signInErrorPage } from './access-service.ts'
import { backendTls } from './backend-tls.ts'
import { requestBuffering } from './buffering.ts'
import { compression, noTransform } from './compression.ts'
import { connectionLimits } from './connection-limit.ts'
import type { SiteScope } from './context.ts'
import { locationErrorPages } from './error-pages.ts'
import { expiresLines } from './inherited/treatments.ts'
import { timeouts } from './proxy.ts'
import { requestHeaders } from './request-headers.ts'
import { hiddenResponseHeaders, responseHeaders } from './response-headers.ts'
import { bodySizeDirectives } from './temporary-files.ts'

/**
 * A group of directives. If `render` returns nothing for a location, that location inherits the
 * server block's lines. So `render` must also write out a default value that should override them.
 */
interface SettingsGroup {
  readonly render: (location: ResolvedLocation, scope: SiteScope) => Statements
  /** Whether only locations with a pool or a machine get this group. */
  readonly needsPool?: true
  /**
   * By default, the server block gets the group as it is rendered for the site itself. With this
   * flag, the server block gets the lines of the first location that has any, which may be a path.
   * Set the flag only if every location that needs the group renders all of its lines.
   */
  readonly mayComeFromPath?: true
}

const GROUPS: readonly SettingsGroup[] = [
  { render: bodySizeDirectives },
  { render: compression },
  { render: expiresLines },
  { render: noTransform },
  { render: timeouts, needsPool: true, mayComeFromPath: true },
  { render: requestBuffering, needsPool: true, mayComeFromPath: true },
  { render: requestHeaders, needsPool: true, mayComeFromPath: true },
  { render: backendTls, needsPool: true, mayComeFromPath: true },
  { render: hiddenResponseHeaders, needsPool: true },
  { render: responseHeaders },
]

/** Computes the settings of one site's server block, and of each of its location blocks. */
export class BlockSettings {
  readonly #scope: SiteScope
  /** The server block's directives, in the order of `GROUPS`. */
  readonly #backendGroups: readonly Statements[]

  constructor(scope: SiteScope) {
    this.#scope = scope
    this.#backendGroups = GROUPS.map(group => this.#forServer(group))
  }

  /** The settings for the server block. */
  get ofServer(): Statements {
    return this.#backendGroups.flat()
  }

  /**
   * Returns the settings for a location block: all that differ from those of the server block.
   * @param skipsAccess true to turn the access checks off, because another location has already
   * checked the request
   */
  of(location: ResolvedLocation, skipsAccess = false): Statements {
    const siteAccess = this.#scope.locations[0].access
    const access = skipsAccess ? undefined : location.access
    const differing = GROUPS.flatMap((group, index) => {
      const own = this.#render(group, location)
      return isDeepStrictEqual(own, this.#backendGroups[index]) ? [] : own
    })
    return [
      ...(access === siteAccess ? [] : accessDirectives(access, siteAccess, this.#scope)),
      ...(skipsAccess ? [] : signInErrorPage(location, this.#scope)),
      ...locationErrorPages(location, this.#scope),
      // The directives that most sites have come from shared files: see defaults.ts.
      ...(this.#scope.defaults?.replaceWithIncludes(differing) ?? differing),
      ...when(
        opensFiles(location) && this.#scope.form.isPlain,
        directive('open_file_cache', 'off'),
      ),
      ...queryLogging(location, this.#scope),
      ...connectionLimits(location, this.#scope),
    ]
  }

  #forServer(group: SettingsGroup): Statements {
    const { locations } = this.#scope
    for (const location of group.mayComeFromPath ? locations : [locations[0]]) {
      const statements = this.#render(group, location)
      if (statements.length > 0) return statements
    }
    return []
  }

  #render({ render, needsPool }: SettingsGroup, location: ResolvedLocation): Statements {
    return needsPool && !isProxied(location) ? [] : render(location, this.#scope)
  }
}

/**
 * Returns true if the location opens files, and so must turn `open_file_cache` off. With that cache
 * on, a file that has just changed would be served wrongly for a second.
 *
 * The cache is on in the server block of a site with ordinary `upstream` blocks (`form.isPlain`).
 * Such a site checks a file on disk for every request, to see whether its compiled rules are
 * current, and the cache makes that check cheap.
 */
function opensFiles({ directory, cache }: ResolvedLocation): boolean {
  return directory !== undefined || Boolean(cache)
}
