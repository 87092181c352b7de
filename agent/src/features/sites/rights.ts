/** What the scope `site:HOST` does not give. changes/plan/rights.ts applies it. */
import { hash } from 'node:crypto'
import type { Need } from '../../model/rules/kind.ts'
import { resolveLocations } from '../../model/sites/locations.ts'
import type { Fields } from '../../model/sites/options/option.ts'
import { fieldsSetIn } from '../../model/sites/options/table.ts'
import { locationsOf, poolsOf, type SiteLocation } from '../../model/sites/parts.ts'
import { runsPhp, scriptsOf } from '../../model/sites/php.ts'
import type { Site } from '../../model/sites/site.ts'

export function needsOf(site: Site): Need[] {
  const { aliases = [] } = site
  const forAdmins = locationsOf(site)
    .flatMap(([, location]) => fieldsSetIn(location))
    .flatMap(({ option, value }) => option.admin?.(value as Fields, digest) || [])
  return [
    ...aliases.map((name): Need => ({ what: `the name ${name}`, scope: ['site', name] })),
    ...poolsOf(site).map(
      (pool): Need => ({ what: `the pool ${pool}`, scope: ['pool', pool], ifStored: true }),
    ),
    ...[...forAdmins, ...new Set(resolveLocations(site).flatMap(scriptNeed))].map(what => ({
      what,
    })),
  ]
}

/** One text for all that decides which code runs, so that a token can neither change nor remove a part of it. */
function scriptNeed(location: SiteLocation): string[] {
  const { directory, phpRoot, params, serveScripts } = location
  if (!runsPhp(location))
    return directory && serveScripts ? [`the source of the scripts in ${directory}`] : []
  const settings = digest(JSON.stringify([scriptsOf(location), phpRoot, params]))
  return [`running PHP in ${directory} with these scripts and parameters (${settings})`]
}

/** `HOST:PORT` of the services that decide on access. */
export function servicesOf(site: Site): string[] {
  return locationsOf(site).flatMap(([, { access }]) => {
    if (access?.service === undefined) return []
    const { hostname, port, protocol } = new URL(access.service.url)
    return `${hostname}:${port || (protocol === 'https:' ? 443 : 80)}`
  })
}

function digest(text: string): string {
  return hash('sha256', text).slice(0, 16)
}
