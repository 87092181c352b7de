/**
 * Renders the internal locations that serve error pages from files. error-pages.ts asks
 * `ErrorPageFiles` for the path of each page.
 *
 * nginx fetches an error page with the headers of the refused request. So the location that
 * normally serves the page may refuse that request again, for example for its user agent or its
 * body size. The page `/413.html` is therefore served from the location `/.error-page/413.html`,
 * which lacks those checks.
 *
 * `scope.locations` has the site itself and then its paths, each with all options that it inherits.
 * `locationOfRequest` finds the one that serves a path.
 */
import {
  comment,
  type Directive,
  directive,
  location as locationBlock,
  returnIf,
  type Statements,
} from '../../compiler/output/directives.ts'
import { text } from '../../compiler/output/values.ts'
import { restrictsAccess } from '../../model/sites/access.ts'
import { fileBaseOf, type ResolvedLocation } from '../../model/sites/locations.ts'
import { locationOfRequest } from '../../model/sites/other-urls.ts'
import { isHiddenName, isHiddenScript } from '../../model/sites/scripts.ts'
import { pathChangeVariable } from './changed-path.ts'
import type { SiteScope } from './context.ts'
import { rootDirectives } from './files.ts'

/** The part of the class `BlockSettings` (settings.ts) that error pages need. */
export interface LocationSettingsSource {
  /**
   * Returns the settings of a location block.
   * @param skipsAccess true to leave out the access checks
   */
  of(location: ResolvedLocation, skipsAccess: boolean): Statements
}

/** The maximum number of internal locations. Further pages are served by their usual locations. */
const LOCATIONS_MAX = 32
/** Begins the path of an internal location without access checks. */
const OPEN = '/.error-page-open'
/** A visitor who has not passed the access checks may get these. 500 is for an access service that fails. */
export const REFUSAL_STATUSES = ['401', '403', '429', '500', '503']

/** Collects the internal locations for one site's error pages. */
export class ErrorPageFiles {
  readonly #scope: SiteScope
  readonly #settings: LocationSettingsSource
  readonly #byPath = new Map<string, Directive>()

  constructor(scope: SiteScope, settings: LocationSettingsSource) {
    this.#scope = scope
    this.#settings = settings
  }

  /** The internal locations that `registerPage` has added so far. */
  get locations(): Statements {
    return [...this.#byPath.values()]
  }

  /**
   * Returns the path for the directive `error_page`. If the page needs an internal location, this
   * method adds the location and returns its path. Otherwise it returns the page's own path.
   */
  registerPage(page: string, status: string): string {
    const location = locationOfRequest(this.#scope.site, Buffer.from(page))
    const skipsAccess = this.#skipsAccessChecks(location, status)
    const path = (skipsAccess ? OPEN : '/.error-page') + page
    if (this.#byPath.has(path)) return path

    const isNeeded = skipsAccess || status === '413' || this.#mayRefuse(location)
    if (!isNeeded || !this.#isFile(page, location) || this.#byPath.size >= LOCATIONS_MAX)
      return page

    const content = this.#contentOf(page, location, skipsAccess)
    this.#byPath.set(path, locationBlock({ exact: path }, content))
    return path
  }

  /** Whether a visitor gets this page only with a password, or if an access service agrees. */
  needsLogin(page: string, status: string): boolean {
    const { users, service } = locationOfRequest(this.#scope.site, Buffer.from(page)).access ?? {}
    return (users ?? service) !== undefined && this.registerPage(page, status) !== OPEN + page
  }

  /**
   * Whether the page for a refusal may be shown without access checks. The page must be in a
   * path that has the option `internal` and no access rules of its own. Any other page might be
   * content that the access rules are meant to protect.
   */
  #skipsAccessChecks({ internal, access }: ResolvedLocation, status: string): boolean {
    const hasSiteAccess = access === this.#scope.locations[0].access
    return (
      REFUSAL_STATUSES.includes(status) &&
      internal === true &&
      hasSiteAccess &&
      restrictsAccess(access)
    )
  }

  /**
   * Whether the page's usual location may refuse the request because of its user agent, its method
   * or its body size. The body size matters if the site's paths have different limits. Even after
   * one path has accepted an HTTP/2 body, nginx checks its size again, against the limit of the
   * error page's location.
   */
  #mayRefuse({ denyUserAgents = [], methods, bodySize }: ResolvedLocation): boolean {
    const hasOtherSizes = this.#scope.locations.some(other => other.bodySize !== bodySize)
    return denyUserAgents.length > 0 || methods?.includes('GET') === false || hasOtherSizes
  }

  /** Returns true if the page names a file in a directory that the site may serve. */
  #isFile(page: string, location: ResolvedLocation): boolean {
    const { directory } = location
    // A site serves no dotfiles and no sources of scripts. `fileBaseOf` is the URL of the directory
    // itself, without a final slash.
    const isHidden = isHiddenName(page) || isHiddenScript(page, location)
    const mayBeFile = !isHidden && !page.endsWith('/') && page !== fileBaseOf(location)
    return directory !== undefined && this.#scope.mayServe(directory) && mayBeFile
  }

  /**
   * Returns the content of the internal location. The location responds with 404 unless nginx is
   * fetching an error page.
   */
  #contentOf(page: string, location: ResolvedLocation, skipsAccess: boolean): Statements {
    // The page needs no backends and no cache. The body size `0` accepts a body of any size.
    const fileSettings = { ...location, pool: undefined, cache: false as const, bodySize: '0' }
    return [
      comment('The error page, without the checks that may have refused the request.'),
      directive('internal'),
      // `pathChangeVariable` returns a variable that is `error` while nginx fetches an error page.
      returnIf(404, pathChangeVariable(this.#scope), '!=', 'error'),
      ...this.#settings.of(fileSettings, skipsAccess),
      ...rootDirectives(location),
      directive('try_files', text(page.slice(fileBaseOf(location).length)), text(page)),
    ]
  }
}
