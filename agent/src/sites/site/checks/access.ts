/**
 * Checks for likely mistakes in the options that decide who gets a response, such as an allow list
 * that a deny entry overrules.
 */

import { X509Certificate } from 'node:crypto'
import { clusterClock } from '../../../lib/os/cluster-clock.ts'
import { meantBy } from '../../../lib/os/nearest.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { contains, parseNetwork } from '../../model/network.ts'
import { hasMatcher, locationsOf, pathKey, type SpecLocation } from '../../model/sites/parts.ts'
import { isStream } from '../../model/sites/streams.ts'
import {
  inEachLocation,
  isServing,
  locationAt,
  pathIfSameSite,
  type Remark,
  type SiteCheck,
} from './site-check.ts'

const METHODS = ['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE', 'OPTIONS']
/** Real methods that look like a misspelling of a common one. */
const RARE_METHODS = ['BATCH', 'SEARCH']
/** The words that appear in the User-Agent headers of common browsers. */
const BROWSER_AGENT =
  'mozilla/5.0 (windows nt 10.0; win64; x64) applewebkit/537.36 (khtml, like gecko) chrome/ safari/537.36 firefox/ macintosh; intel mac os x; linux; android; iphone; mobile'
/** Only this many denied networks, the widest ones, are compared with the allowed networks. */
const COMPARED_MAX = 8
/** A browser makes at least this many parallel requests for one page. */
const BROWSER_REQUESTS = 6

/**
 * Reports a denied network that contains an allowed network. In nginx files, `deny all` usually
 * follows the `allow` lines, and users copy that habit. But a site checks its deny list first, so
 * the allowed addresses would be refused too.
 */
const DENY_OVER_ALLOW: SiteCheck = {
  reason: 'ALLOW_OVERRULED',
  severity: 'warn',
  isLoss: isServing,
  check: inEachLocation(function* ({ access: { allow = [], deny = [] } = {} }) {
    if (allow.length === 0 || deny.length === 0) return
    const allowed = allow.map(text => parseNetwork(text))
    const widest = deny
      .map((text, index) => ({ index, network: parseNetwork(text) }))
      .sort((a, b) => a.network.bits - b.network.bits)
      .slice(0, COMPARED_MAX)
    const overruling = widest.find(({ network }) => allowed.some(inner => contains(network, inner)))
    if (overruling === undefined) return
    yield {
      field: `access.deny.${overruling.index}`,
      message: `the denied network ${deny[overruling.index]} contains allowed addresses, which are refused too`,
      remedy: 'remove it: an allow list already refuses all other addresses',
    }
  }),
}

/** The fields with which a user asks for just the refusals that the remark names. */
const MEANT_REFUSALS = /access\.deny|connectionsPerClient/

/** Reports options that probably refuse more visitors than the operator intends. */
const REFUSED_VISITORS: SiteCheck = {
  reason: 'VISITORS_REFUSED',
  severity: 'inform',
  isLoss: (change, { field = '' }) => isServing(change) && !MEANT_REFUSALS.test(field),
  isReportedOnce: true,
  check: inEachLocation(function* (location) {
    const { access, denyUserAgents = [] } = location
    for (const [index, address] of (access?.allow ?? []).entries()) {
      // An address such as 10.0.0.0 or `::` was probably meant as a network.
      if (!/^(?:[\d.]+\.0|::)$/.test(address)) continue
      yield {
        field: `access.allow.${index}`,
        message: `${address} admits only this one address, and no network`,
        remedy: `for a network, add the length of its prefix, as in ${address}/${/^[0.:]+$/.test(address) ? 0 : 24}`,
      }
    }
    for (const [index, text] of denyUserAgents.entries()) {
      if (!BROWSER_AGENT.includes(text.toLowerCase())) continue
      yield {
        field: `denyUserAgents.${index}`,
        message: `common browsers get 403, because their User-Agent contains ${text}`,
        remedy: 'give a part that only the unwanted client sends',
      }
    }
    // The next checks run only for the whole site. A single path may be closed on purpose, or be
    // meant only for uploads or webhooks.
    if (location.path === undefined) yield* refusalsOfSite(location)
  }),
}

function* refusalsOfSite(site: SpecLocation): Generator<Remark> {
  const { access, methods, connectionsPerClient, protocol = '' } = site
  const denyAllIndex = access?.allow ? -1 : (access?.deny?.indexOf('0.0.0.0/0') ?? -1)
  if (denyAllIndex >= 0)
    yield {
      field: `access.deny.${denyAllIndex}`,
      message: `all visitors with IPv4 ${isStream(site) ? 'are refused' : 'get 403'}`,
      remedy: 'to admit only some addresses, use allow (--allow) alone',
    }
  if (protocol.startsWith('grpc') || isStream(site)) return
  if (methods && !methods.includes('GET'))
    yield {
      field: 'methods',
      message: `every page gets 405, because GET is not among the methods ${methods.join(', ')}`,
      remedy: 'list all methods that are allowed',
    }
  if (connectionsPerClient && connectionsPerClient < BROWSER_REQUESTS)
    yield {
      field: 'connectionsPerClient',
      message: `a browser makes more than ${connectionsPerClient} requests at a time, so parts of a page get 429`,
      remedy: 'raise the limit, or set it on a path',
    }
}

/**
 * Reports a misspelled HTTP method, and the words `ALL` and `ANY`. Any other unknown method is
 * accepted, because the application may define it.
 */
const UNKNOWN_METHOD: SiteCheck = {
  reason: 'METHOD_UNKNOWN',
  severity: 'warn',
  isLoss: isServing,
  check: inEachLocation(function* ({ methods = [], cors }) {
    const lists = { methods, 'cors.methods': cors?.methods ?? [] }
    for (const [field, list] of Object.entries(lists)) {
      for (const [index, method] of list.entries()) {
        if ([...METHODS, ...RARE_METHODS].includes(method)) continue
        // `meant` is the common method with a similar spelling, or null.
        const meant = meantBy(method, METHODS)
        if (meant === null && !['ALL', 'ANY'].includes(method)) continue
        yield {
          field: `${field}.${index}`,
          message: `${method} is not an HTTP method`,
          remedy: meant === null ? 'name each method, or leave the option out' : `write ${meant}`,
        }
      }
    }
  }),
}

/**
 * Reports a login service (`access.service.url`) or a login page (`access.service.signIn`) that
 * visitors cannot reach. nginx asks that service whether each request is allowed.
 */
const SIGN_IN: SiteCheck = {
  reason: 'SIGN_IN_UNREACHABLE',
  severity: 'warn',
  isLoss: isServing,
  check: inEachLocation(function* ({ access }, site) {
    const { url, signIn } = access?.service ?? {}
    if (signIn !== undefined && !/^(?:\/|https?:\/\/)/i.test(signIn))
      yield {
        field: 'access.service.signIn',
        message: `${signIn} is neither a URL nor a path, so visitors cannot sign in`,
        remedy: 'begin it with https:// or /',
      }
    for (const [field, target] of Object.entries({ url, signIn })) {
      const path = target?.includes('/') ? pathIfSameSite(site, target) : null
      if (path === null || locationAt(site, path)?.access?.service === undefined) continue
      yield {
        field: `access.service.${field}`,
        message: `${target} asks the access service itself, so requests loop`,
        remedy: `make ${path} a path that admits everybody (--public)`,
      }
    }
  }),
}

export const ACCESS_CHECKS: readonly SiteCheck[] = [
  DENY_OVER_ALLOW,
  REFUSED_VISITORS,
  UNKNOWN_METHOD,
  SIGN_IN,
]

const PEM_BLOCK = /-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g

/**
 * Checks the trusted CAs in `clientCertificates.ca` and `serverTls.ca`. nginx accepts a certificate
 * only if its chain ends in a valid, self-signed root from that option. An intermediate CA alone is
 * not enough, although nginx loads it without complaint.
 */
export const ROOT_CHECK: SiteCheck = {
  reason: 'CA_WITHOUT_ROOT',
  severity: 'warn',
  isLoss: isServing,
  *check({ spec }) {
    yield* remarksOn(spec.clientCertificates?.ca, 'clientCertificates.ca', 'visitors')
    for (const [prefix, { serverTls }] of locationsOf(spec))
      if (serverTls?.verify !== false)
        yield* remarksOn(serverTls?.ca, `${prefix}serverTls.ca`, 'backends')
  },
}

function* remarksOn(pem: string | undefined, field: string, holders: string): Generator<Remark> {
  // The renderer reports damaged certificates.
  const certificates = (pem?.match(PEM_BLOCK) ?? []).flatMap(
    block => parsedOrNull(() => new X509Certificate(block.replace(/^[ \t]+/gm, ''))) ?? [],
  )
  const subjects = new Set(certificates.map(({ subject }) => subject))
  const roots = certificates.filter(({ subject, issuer }) => subject === issuer)
  // A root may be accompanied by a copy that another CA has cross-signed.
  const orphan = certificates.find(
    ({ subject, issuer }) => !subjects.has(issuer) && roots.every(root => root.subject !== subject),
  )
  if (orphan) {
    yield {
      field,
      message: `${nameOf(orphan.subject)} is not self-signed, and its issuer ${nameOf(orphan.issuer)} is missing, so nginx refuses its ${holders}`,
      remedy: 'add the certificates of the issuers to the file, up to the root',
    }
    return
  }

  const [root] = roots
  if (root === undefined || roots.some(({ validTo }) => Date.parse(validTo) > clusterClock.ms()))
    return
  const message = `the root ${nameOf(root.subject)} has expired, so nginx refuses all ${holders}`
  yield { field, message, remedy: 'give the current root' }
}

/** Node gives no name for a certificate with an empty subject. */
function nameOf(distinguishedName = ''): string {
  return JSON.stringify(distinguishedName.replaceAll('\n', ', ').slice(0, 100))
}

/** By convention, these folders hold the same files for everybody. */
const STATIC_FOLDER = /\/(?:assets|static)(?:\/|$)/

/**
 * Warns about `cacheShared`, with which the cache ignores cookies and credentials, so visitors may
 * get each other's personal pages. A rollout would not notice that, because the wrong page has the
 * status 200.
 */
export const SHARED_CACHE_CHECK: SiteCheck = {
  reason: 'CACHE_SHARED',
  severity: 'inform',
  isReportedOnce: true,
  // The check runs on the site itself and on each of its paths. `locations` has all of them, each
  // with the options that it inherits.
  check: inEachLocation(function* (location, { name, locations }) {
    const isShared = locations.some(({ cache, cacheShared, pool }) => cache && cacheShared && pool)
    // With suffixes or a pattern (`hasMatcher`), the operator has chosen which files to share.
    const isChosen = hasMatcher(location) || STATIC_FOLDER.test(location.path ?? '')
    if (!location.cacheShared || !isShared || isChosen) return
    yield {
      field: 'cacheShared',
      message: `the cache of ${name}${location.path === undefined ? '' : pathKey(location)} ignores cookies and credentials, so visitors get each other's personal responses, unless the backends mark those as private`,
      remedy: 'share it only on paths that are the same for everybody, such as /assets',
    }
  }),
}
