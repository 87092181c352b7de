/** Routing: which `location` blocks a site has, and which target serves each. */
import {
  type Directive,
  directive,
  ifBlock,
  type LocationMatch,
  location as locationBlock,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import { type Value, verbatim } from '../../../compiler/output/values.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { isGuarded } from './access.ts'
import { cacheDirectives } from './cache.ts'
import type { SiteScope } from './context.ts'
import { directoryDirectives } from './files.ts'
import { hindersStreams, passToPool } from './proxy.ts'
import { redirectDirectives } from './redirect.ts'
import type { Settings } from './settings.ts'
import { finalSlashRedirect } from './strip.ts'

export function locationBlocks(scope: SiteScope, settings: Settings): Statements {
  return new Locations(scope, settings).all()
}

class Locations {
  readonly #scope: SiteScope
  readonly #settings: Settings
  readonly #named = new Map<string, Directive>()

  constructor(scope: SiteScope, settings: Settings) {
    this.#scope = scope
    this.#settings = settings
  }

  all(): Statements {
    const blocks = this.#scope.locations.flatMap(location =>
      this.#matchesOf(location).map(match => locationBlock(match, this.#content(location, match))),
    )
    return [...blocks, ...this.#named.values()]
  }

  /** `/api` covers `/api` and `/api/…`, but not `/apis`. That takes two blocks. */
  #matchesOf({ path, exact }: ResolvedLocation): LocationMatch[] {
    if (exact) return [{ exact: path }]
    const isShadowed = this.#scope.locations.some(other => other.exact && other.path === path)
    return [
      ...when(path !== '/' && !isShadowed, { exact: path }),
      { prefix: path.replace(/\/?$/, '/') },
    ]
  }

  #content(location: ResolvedLocation, match: LocationMatch): Statements {
    return [...this.#settings.of(location), ...this.#target(location, match)]
  }

  #target(location: ResolvedLocation, match: LocationMatch): Statements {
    const { pool, directory, redirect } = location
    if (pool !== undefined)
      return [...when('exact' in match, ...finalSlashRedirect(location)), ...this.#pool(location)]
    if (directory !== undefined && this.#scope.mayServe(directory))
      return directoryDirectives(location, 'prefix' in match)
    if (redirect !== undefined) return this.#afterAccess(location, redirectDirectives(location))
    return this.#afterAccess(location, [directive('return', directory === undefined ? 404 : 503)])
  }

  /** WebSockets and event streams go to a location without the cache and the timeout. */
  #pool(location: ResolvedLocation): Statements {
    const pass = passToPool(location, this.#scope)
    if (!hindersStreams(location)) return pass
    const plain = this.#settings.of({ ...location, cache: false, timeout: undefined })
    const stream = this.#addNamed(location, 'stream', [...plain, ...pass])
    return [
      directive('error_page', 418, '=', stream),
      ifBlock(['$http_upgrade', '~*', 'websocket'], [directive('return', 418)]),
      ifBlock(['$http_accept', '~', 'text/event-stream'], [directive('return', 418)]),
      ...cacheDirectives(location, this.#scope),
      ...pass,
    ]
  }

  /** nginx runs `return` before it checks the access, and `try_files` after it. */
  #afterAccess(location: ResolvedLocation, response: Statements): Statements {
    if (!isGuarded(location.access)) return response
    const name = this.#addNamed(location, 'answer', [...this.#settings.of(location), ...response])
    return [directive('root', '/dev/null'), directive('try_files', '/none', name)]
  }

  /** @returns its name */
  #addNamed(location: ResolvedLocation, purpose: string, statements: Statements): Value {
    const named = `@${purpose}-${this.#scope.locations.indexOf(location) + 1}`
    this.#named.set(named, locationBlock({ named }, statements))
    return verbatim(named)
  }
}
