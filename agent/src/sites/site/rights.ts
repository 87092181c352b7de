/**
 * Lists the rights that writing a site needs, beyond the token scope `site:HOST` for its first
 * name. changes/plan/rights.ts enforces them.
 *
 * Each right is a `Need`. A need with a `scope`, such as the need for an alias or a pool, is met by
 * a token that has this scope. A need without a scope, such as serving a directory, is met only by
 * an administrator's token.
 *
 * A "location" is the site itself or one of its paths.
 */
import { hash } from 'node:crypto'
import type { Need } from '../model/rules/kind.ts'
import { resolveLocations } from '../model/sites/locations.ts'
import { accessMachineOf, webServiceOf } from '../model/sites/machines.ts'
import type { Fields } from '../model/sites/options/option.ts'
import { fieldsSetIn } from '../model/sites/options/table.ts'
import { locationsOf, poolsOf, type SiteLocation } from '../model/sites/parts.ts'
import { runsPhp, scriptsOf } from '../model/sites/php.ts'
import type { Site } from '../model/sites/site.ts'
import { portText, streamPortsOf } from '../model/sites/streams.ts'
import { newlyExposedPaths } from './exposure.ts'

/**
 * These options limit a site's resources. Removing one needs an administrator, because the site
 * could then get more than the administrator has given it.
 */
const RESOURCE_LIMITS = ['connectionShare', 'diskShare', 'cacheSize'] as const

/**
 * Returns all rights that the site needs.
 * @param stored the version that `site` replaces
 */
export function requiredSiteRights(site: Site, stored?: Site): Need[] {
  const { aliases = [] } = site
  const forAdmins = locationsOf(site)
    .flatMap(([, location]) => fieldsSetIn(location))
    // `option.admin` describes what only an administrator may set in this value, if anything.
    .flatMap(({ option, value }) => option.admin?.(value as Fields, digest) || [])
  const phpNeeds = new Set(resolveLocations(site).flatMap(scriptNeed))
  return [
    ...aliases.map((name): Need => ({ what: `the name ${name}`, scope: ['site', name] })),
    // With `ifStored`, the scope is needed only for an existing pool, not for one that this write
    // creates.
    ...poolsOf(site).map(
      (pool): Need => ({ what: `the pool ${pool}`, scope: ['pool', pool], ifStored: true }),
    ),
    ...locationsOf(site).flatMap(([, location]) => moduleNeeds(location)),
    ...[...forAdmins, ...phpNeeds, ...(site === stored ? [] : indirectNeeds(site, stored))].map(
      what => ({
        what,
      }),
    ),
  ]
}

function moduleNeeds(location: SiteLocation): Need[] {
  const need = (name: string | undefined, what: string): Need[] =>
    name === undefined ? [] : [{ what, scope: ['machine', name] }]
  return [
    ...need(location.machine, `publishing the state machine ${location.machine}`),
    ...need(accessMachineOf(location), `asking ${location.access?.service?.url}`),
  ]
}

/**
 * Describes what a change newly allows without setting an administrator's option directly, for
 * example by removing a limit or by inheriting an option. Each result needs an administrator.
 */
function indirectNeeds(site: Site, stored: Site | undefined): string[] {
  const removed = RESOURCE_LIMITS.filter(name => stored?.[name] && site[name] === undefined)
  // A TCP or UDP site that leaves its group of gateways opens its ports on other gateways.
  const movedPorts = stored?.group && stored.group !== site.group ? streamPortsOf(site) : []
  return [
    ...newlyExposedPaths('listing', site, stored).map(folder => `listing the folders of ${folder}`),
    ...newlyExposedPaths('serveScripts', site, stored).map(
      path => `the source of the scripts in ${path}`,
    ),
    ...newlyExposedPaths('followLinks', site, stored).map(path => `following all links in ${path}`),
    ...removed.map(name => `removing ${name}`),
    ...movedPorts.map(port => `opening the ${portText(port)} on other gateways`),
  ]
}

/**
 * Describes the right that a location needs in order to run PHP. A write needs no administrator for a right that the
 * stored site already needed, and rights are compared by their descriptions. So the description includes a digest of
 * all options that decide which code runs: any change of these options changes the description, and needs an
 * administrator.
 */
function scriptNeed(location: SiteLocation): string[] {
  const { directory, phpRoot, params } = location
  if (!runsPhp(location)) return []
  const settings = digest(JSON.stringify([scriptsOf(location), phpRoot, params]))
  return [`running PHP in ${directory} with these scripts and parameters (${settings})`]
}

/** Returns `HOST:PORT` of each login service that the site asks (`access.service`). */
export function loginServiceAddresses(site: Site): string[] {
  return locationsOf(site).flatMap(([, location]) => {
    const url = webServiceOf(location)
    if (url === undefined) return []
    const { hostname, port, protocol } = url
    return `${hostname}:${port || (protocol === 'https:' ? 443 : 80)}`
  })
}

function digest(text: string): string {
  return hash('sha256', text).slice(0, 16)
}
