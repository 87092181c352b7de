/**
 * Renders the option `errorPages`, such as `404: /missing.html`, which a site and each path can
 * have.
 *
 * Each status leads to a named location, such as `@error-404`. A site's "page sets" are the
 * distinct values of `errorPages` in the site and its paths. The location that handles a request
 * stores the number of its page set in a variable, and `@error-404` chooses the page by that
 * number. So a path gets its own page even if the error arises in another block, for example after
 * the last retry of a backend.
 *
 * Retries use `error_page` too, so the site turns `recursive_error_pages` on. `@error-404` turns
 * that directive off again. So if the error page itself fails, nginx sends its built-in page.
 */

import { isDeepStrictEqual } from 'node:util'
import {
  comment,
  type Directive,
  directive,
  entry,
  ifBlock,
  location,
  location as locationBlock,
  returnIf,
  type Statements,
  VOLATILE,
  when,
} from '../../compiler/output/directives.ts'
import { text, verbatim } from '../../compiler/output/values.ts'
import type { Statement } from '../../model/rules/directives.ts'
import { restrictsAccess } from '../../model/sites/access.ts'
import { fileBaseOf, type ResolvedLocation } from '../../model/sites/locations.ts'
import { isProxied } from '../../model/sites/machines.ts'
import { defaultsOf } from '../../model/sites/options/defaults.ts'
import { locationOfRequest } from '../../model/sites/other-urls.ts'
import { isHiddenName, isHiddenScript } from '../../model/sites/scripts.ts'
import { machineRefusal } from './access-service.ts'
import { pathChangeVariable, recordPathChange } from './changed-path.ts'
import type { SiteScope } from './context.ts'
import { rootDirectives } from './files.ts'
import { fixedResponse } from './fixed-response.ts'
import { nginxModuleOf } from './protocols.ts'
import { digestNamedMap, settableVariable } from './variables.ts'

/** A page set: the path of the page for each status. */
type Pages = Readonly<Record<string, string>>

/**
 * This variable holds the number of the request's page set, as an index into `pageSetsOf`. The
 * variable is empty until the request reaches a location.
 */
const PAGE_SET = settableVariable('rn_error_pages')
/** A location with a pool retries on these statuses. */
const RETRIED_STATUSES = ['502', '504']
/** The statuses with which connection-limit.ts refuses requests. */
const REFUSALS = ['429', '503']

/** Returns the `error_page` lines of the server block. */
export function serverErrorPages(scope: SiteScope): Statements {
  const statuses = statusesOf(scope)
  if (statuses.length === 0) return maintenanceErrorPage(scope)
  return [directive('recursive_error_pages', 'on'), ...statuses.map(errorPage)]
}

/**
 * Returns the lines for the error pages of one location. A location with a pool or a login service
 * may have an `error_page` line for retries or for the sign-in. Such a location inherits no
 * `error_page` from the server block, so the lines are repeated.
 */
export function locationErrorPages(location: ResolvedLocation, scope: SiteScope): Statements {
  const { pool, access, errorPages = {} } = location
  const sets = pageSetsOf(scope)
  const position = sets.findIndex(pages => isDeepStrictEqual(pages, errorPages))
  const statuses = Object.keys(errorPages)
  const notRetried = statuses.filter(
    status => pool === undefined || !RETRIED_STATUSES.includes(status),
  )
  return [
    ...when(sets.length > 1, directive('set', PAGE_SET, position)),
    ...(pool !== undefined || access?.service ? notRetried.map(errorPage) : []),
    ...when(intercepts(location), directive(`${nginxModuleOf(location)}_intercept_errors`, 'on')),
  ]
}

/**
 * Whether the location intercepts errors, but has to pass on a backend's own 502 or 504. With the
 * defaults of 1.3 it never does.
 */
export function interceptsOnlyOthers(location: ResolvedLocation, scope: SiteScope): boolean {
  const withPage = statusesOf(scope)
  const lacksPage = RETRIED_STATUSES.some(status => !withPage.includes(status))
  return intercepts(location) && lacksPage && defaultsOf(scope.site) === '1.4'
}

function intercepts({ pool, interceptErrors, errorPages = {} }: ResolvedLocation): boolean {
  return pool !== undefined && interceptErrors === true && Object.keys(errorPages).length > 0
}

/**
 * Returns the `error_page` lines for 502 and 504, for the location that makes the last attempt to
 * reach a backend.
 */
export function backendFailurePages(scope: SiteScope): Statements {
  const withoutPage = failuresWithoutPage(scope)
  const statuses = [...statusesOf(scope), ...withoutPage]
  return [
    // For a status without a page, the named location only returns the same status again. Recursion
    // is turned on so that an `error_page` in the operator's `http {}` can still handle that
    // status.
    ...when(withoutPage.length > 0, directive('recursive_error_pages', 'on')),
    ...RETRIED_STATUSES.filter(status => statuses.includes(status)).map(errorPage),
  ]
}

/**
 * Returns the statuses, out of 502 and 504, that need a named location although the site has no
 * error page for them.
 *
 * This only concerns sites that have the defaults of 1.3
 * and that use ordinary `upstream` blocks (`form.isPlain`). The named locations preserve two
 * behaviours of those sites:
 * - A 502 or 504 has the response headers of the site, and not those of the path.
 * - With `interceptErrors`, nginx's built-in page replaces a 502 or 504 that a backend has sent.
 */
function failuresWithoutPage(scope: SiteScope): string[] {
  const { site, form, locations } = scope
  // The location with the index 0 is the site itself, and the others are its paths.
  const isAffected = ({ pool, interceptErrors }: ResolvedLocation, index: number) =>
    pool !== undefined && (index > 0 || interceptErrors)
  if (defaultsOf(site) === '1.4' || !form.isPlain || !locations.some(isAffected)) return []
  const withPage = statusesOf(scope)
  return RETRIED_STATUSES.filter(status => !withPage.includes(status))
}

/**
 * Returns the named location of each status, and the internal locations of pages that are files.
 */
export function errorLocations(scope: SiteScope, settings: LocationSettingsSource): Statements {
  const [sitePages = {}, ...pathPageSets] = pageSetsOf(scope)
  const files = new ErrorPageFiles(scope, settings)
  const statusLocations = statusesOf(scope).map(status => {
    const fail = directive('return', Number(status))
    const maintenance = status === '503' ? maintenanceErrorPage(scope) : []
    // If a page set has no page for this status, `error_page` names this location once more. The
    // second time, recursion is off, so nginx sends its built-in page.
    const sendPage = (page: string | undefined): Statements => {
      const target = page
        ? text(files.registerPage(page, status))
        : verbatim(errorLocationName(status))
      return [directive('error_page', Number(status), target), fail]
    }

    // For a protected page, a machine would be asked again, and its refusal would become a 401.
    const unlessRefused = (page: string | undefined, pageSet?: number): Statements => {
      const refused = machineRefusal(scope)
      const mayRefuse = status.startsWith('4') || REFUSAL_STATUSES.includes(status)
      if (!refused || !page || !mayRefuse) return []
      const condition =
        pageSet === undefined
          ? refused
          : digestNamedMap('refused', PAGE_SET, [VOLATILE, entry(`${pageSet}`, refused)])
      return when(files.needsLogin(page, status), ifBlock([condition], sendPage(undefined)))
    }

    return locationBlock({ named: errorLocationName(status) }, [
      comment('If the page fails too, nginx sends its own.'),
      directive('recursive_error_pages', 'off'),
      ...recordPathChange('error', scope),
      ...when(
        maintenance.length > 0,
        // `$raft_rule` names the kind of rule that has refused the request.
        ifBlock(['$raft_rule', '=', 'maintenance'], [...maintenance, fail]),
      ),
      ...when(
        mayBypassLimit(status, scope),
        ifBlock(['$limit_conn_status', '=', 'REJECTED'], sendPage(undefined)),
      ),
      ...pathPageSets.flatMap((pages, index) =>
        when(
          pages[status] !== sitePages[status],
          ...unlessRefused(pages[status], index + 1),
          ifBlock([PAGE_SET, '=', index + 1], sendPage(pages[status])),
        ),
      ),
      ...unlessRefused(sitePages[status]),
      ...sendPage(sitePages[status]),
    ])
  })

  const withoutPage = failuresWithoutPage(scope).map(status =>
    locationBlock({ named: errorLocationName(status) }, [
      comment("nginx's own page, with the site's headers and not those of a path."),
      directive('return', Number(status)),
    ]),
  )
  return [...statusLocations, ...withoutPage, ...files.locations]
}

/**
 * Returns true if the page for this status would let a request bypass a connection limit. nginx
 * checks `limit_conn` only once for each request. So if the error page comes from a backend, a
 * refused request would reach that backend without being counted.
 */
function mayBypassLimit(status: string, scope: SiteScope): boolean {
  const pages = pageSetsOf(scope).flatMap(pageSet => pageSet[status] ?? [])
  const mayReachBackend = (page: string): boolean => {
    const found = locationOfRequest(scope.site, Buffer.from(page))
    return isProxied(found) || found.rewrite !== undefined || found.access?.service !== undefined
  }
  return REFUSALS.includes(status) && pages.some(mayReachBackend)
}

/** Returns the distinct sets of error pages, the site's own first. */
function pageSetsOf({ locations }: SiteScope): Pages[] {
  const all = locations.map(({ errorPages = {} }) => errorPages)
  return [...new Map(all.map(pages => [JSON.stringify(pages), pages])).values()]
}

/**
 * Returns the statuses that have a page anywhere in the site. In a site with both error pages and a
 * maintenance page, the list includes 503.
 */
function statusesOf(scope: SiteScope): string[] {
  const own = pageSetsOf(scope).flatMap(Object.keys)
  const all = [...own, ...when(own.length > 0 && scope.site.maintenance?.page, '503')]
  return [...new Set(all)].sort()
}

function errorPage(status: string): Statement {
  return directive('error_page', Number(status), verbatim(errorLocationName(status)))
}

function errorLocationName(status: string): string {
  return `@error-${status}`
}

// Renders the internal locations that serve error pages from files. The code above asks
// `ErrorPageFiles` for the path of each page.
//
// nginx fetches an error page with the headers of the refused request. So the location that
// normally serves the page may refuse that request again, for example for its user agent or its
// body size. The page `/413.html` is therefore served from the location `/.error-page/413.html`,
// which lacks those checks.
//
// `scope.locations` has the site itself and then its paths, each with all options that it inherits.
// `locationOfRequest` finds the one that serves a path.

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

// Renders the option `maintenance.page`: the HTML that visitors get with the status 503 while a
// site is in maintenance. The maintenance rule itself refuses the request, and sets the nginx
// variable `$raft_rule` to `maintenance`. A 503 with any other cause does not get this page.

const NAME = '@maintenance'

export function maintenanceErrorPage({ site }: SiteScope): Statements {
  return when(site.maintenance?.page, directive('error_page', 503, NAME))
}

export function maintenanceLocation({ site }: SiteScope): Statements {
  const body = site.maintenance?.page
  if (!body) return []
  return [
    location({ named: NAME }, [
      returnIf(503, '$raft_rule', '!=', 'maintenance'),
      ...fixedResponse({ status: 503, body, type: 'text/html; charset=utf-8' }),
    ]),
  ]
}
