/** Which `server` and which `location` nginx chooses. */

import { createContext, Script } from 'node:vm'
import type { OwnLocation, OwnServer } from '../../compiler/operator/own-servers.ts'
import { isAliasRefused, siteConditionOf } from '../../legacy/model/older-agents.ts'
import { isAbout, isReason } from '../../model/gateways/reasons.ts'
import { namesOf } from '../../model/sites/parts.ts'
import type { Site } from '../../model/sites/site.ts'
import {
  findLocation,
  type LocationMatch,
  parseLocationMatch,
} from '../../nginx/config/location.ts'
import { findName } from '../../nginx/config/server-name.ts'
import type { Visit } from './visit.ts'
import type { World } from './world.ts'

const EXPRESSION_MS = 100

interface SiteServer {
  readonly kind: 'site'
  readonly id: string
  readonly site: Site
  readonly names: string[]
}

export type Server = SiteServer | ({ readonly kind: 'own' } & OwnServer)

export interface Port {
  readonly number: number
  readonly isTls: boolean
  /** The operator's servers come first, as in nginx's configuration. */
  readonly servers: readonly Server[]
  /**
   * The operator's default server, or a catch-all site. Undefined stands for our own default
   * server, which serves no name.
   */
  readonly fallback: Server | undefined
}

/**
 * Returns the port at which the request arrives. If nothing listens on the URL's port, a load
 * balancer is assumed to forward it to the sites' port.
 */
export function portFor(world: World, { scheme, port }: Visit): Port {
  const written = port ?? (scheme === 'https' ? 443 : 80)
  const own = typeof world.ownServers === 'string' ? [] : world.ownServers
  const listensOn = (number: number, { listens }: OwnServer) =>
    listens.filter(each => each.port === number)
  const isKnown =
    own.some(each => listensOn(written, each).length > 0) ||
    Object.values(world.ports).includes(written) ||
    [...world.sites.values()].some(({ off, ports }) => !off && ports?.includes(written))
  const number = isKnown ? written : world.ports[scheme]
  const near = own.filter(each => listensOn(number, each).length > 0)
  const listens = near.flatMap(each => listensOn(number, each))
  const sites = sitesOn(world, number)
  const ownDefault =
    near.find(each => listensOn(number, each).some(one => one.isDefault)) ?? near[0]
  // If there are several catch-all sites, the gateway uses the first by name.
  const [catchAll] = sites
    .filter(({ site }) => site.catchAll)
    .sort((a, b) => (a.id < b.id ? -1 : 1))
  return {
    number,
    isTls: ownDefault
      ? listens.some(each => each.isTls)
      : (hasTls(world, number, sites) ?? scheme === 'https'),
    servers: [...near.map(each => ({ kind: 'own' as const, ...each })), ...sites],
    fallback: ownDefault ? { kind: 'own', ...ownDefault } : catchAll,
  }
}

/** Returns undefined if nothing listens on the port. */
function hasTls(
  { ports }: World,
  port: number,
  [first]: readonly SiteServer[],
): boolean | undefined {
  if (port === ports.http || port === ports.https) return port === ports.https
  return first && first.site.tls !== 'off'
}

/** Whether a site that the gateway serves listens on this port. */
export function isOnPort(world: World, id: string, site: Site, port: number): boolean {
  if (port === world.ports.http) return true
  if (port === world.ports.https) return site.tls !== 'off'
  const isLeftOut = problemsOf(world, id)
    .map(siteConditionOf)
    .some(each => isReason(each, 'port-unavailable') && isAbout(each, `${port}`))
  return site.ports?.includes(port) === true && !isLeftOut
}

export function problemsOf({ siteProblems }: World, id: string): World['siteProblems'] {
  return siteProblems.filter(({ sites }) => sites.includes(id))
}

function sitesOn(world: World, port: number): SiteServer[] {
  return [...world.sites].flatMap(([id, site]) => {
    const problems = problemsOf(world, id)
    const isLeftOut = site.off || problems.some(({ isServed }) => !isServed)
    if (isLeftOut || !isOnPort(world, id, site, port)) return []
    const names = namesOf(id, site).filter(
      name => name === id || !problems.some(problem => isAliasRefused(problem, name)),
    )
    return { kind: 'site' as const, id, site, names }
  })
}

/** Returns the server for a host, and the server name that matched. */
export function serverFor<Each extends { readonly names: readonly string[] }>(
  servers: readonly Each[],
  host: string,
): { readonly server: Each; readonly name: string } | undefined {
  const names = servers.flatMap(server => server.names.map(text => ({ server, text })))
  const found = findName(names, host, testWithTimeout)
  return found && { server: found.server, name: found.text }
}

interface Candidate extends LocationMatch {
  readonly own: OwnLocation
  readonly locations: readonly Candidate[]
}

/**
 * Returns the location for a path. `addsSlash` means that nginx redirects to the path with a
 * trailing slash.
 */
export function locationFor(
  server: OwnServer,
  path: string,
): { readonly location: OwnLocation; readonly addsSlash: boolean } | undefined {
  const candidateOf = (own: OwnLocation): Candidate => ({
    ...parseLocationMatch(own.words),
    own,
    locations: (own.locations ?? []).map(candidateOf),
  })
  const found = findLocation(server.locations.map(candidateOf), path, {
    test: testWithTimeout,
    addsSlash: ({ own }) => own.pool !== null,
  }).at(-1)
  if (found === undefined) return undefined
  return { location: found.own, addsSlash: found.type !== 'regex' && found.pattern === `${path}/` }
}

const TEST = new Script('regex.test(text)')
let context: object | undefined

/** The operator's regular expression may never finish, so a timeout counts as no match. */
function testWithTimeout(regex: RegExp, text: string): boolean {
  context ??= createContext()
  try {
    return TEST.runInContext(Object.assign(context, { regex, text }), { timeout: EXPRESSION_MS })
  } catch {
    return false
  }
}
