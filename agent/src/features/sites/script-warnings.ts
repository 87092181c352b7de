/** Warns of a directory that seems to hold an application: without PHP it runs no scripts, and does not serve their source. */
import { access } from 'node:fs/promises'
import { join } from 'node:path'
import { type ResolvedLocation, resolveLocations } from '../../model/sites/locations.ts'
import { locationsOf, pathKey, protocolOf } from '../../model/sites/parts.ts'
import { isHiddenName, isHiddenScript } from '../../model/sites/scripts.ts'
import type { Site, SiteSpec } from '../../model/sites/site.ts'

const REMEDY =
  'A directory does not run scripts, and does not serve their source. To run PHP, add --php with the address of php-fpm; run other applications as backends and use --to; to publish the source, use --serve-scripts'
const INDEX_SCRIPTS = ['index.php', 'index.phtml', 'index.cgi', 'index.jsp']
/** The directory may be on a share that hangs. */
const LOOK_MS = 500

/** For the scripts that the site itself names. */
export function scriptWarnings(site: Site | null): string[] {
  const warnings = directoriesOf(site).flatMap(place => {
    const { fallback, exact, path } = place
    if (exact && isHiddenScript(path, place)) return `${pathKey(place)} is a script. ${REMEDY}`
    if (fallback !== undefined && isHiddenName(fallback))
      return `the fallback ${fallback} is not used: names that begin with a dot are not served`
    if (fallback === undefined || !isHiddenScript(fallback, place)) return []
    return `the fallback ${fallback} is a script, so it is not used. ${REMEDY}`
  })
  return [...new Set(warnings)]
}

/** For sockets whose names show that they speak no HTTP. */
export function protocolWarnings(spec: SiteSpec | null): string[] {
  return locationsOf(spec ?? {})
    .flatMap(([, location]) =>
      (protocolOf(location) ?? 'http') === 'http' ? (location.to ?? []) : [],
    )
    .filter(backend => /^unix:.*(?:fpm|fcgi|fastcgi)[^/]*$/.test(backend))
    .map(
      backend =>
        `${backend} seems to speak FastCGI, but gets HTTP. For PHP, use --directory with --php in place of --to`,
    )
}

/** For directories whose only index file is a script, as far as this host can see them. */
export async function indexWarnings(site: Site | null): Promise<string[]> {
  const places = directoriesOf(site).filter(place => !place.serveScripts && !place.fallback)
  const directories = new Set(places.flatMap(({ directory }) => directory ?? []))
  const warnings = [...directories].map(async directory => {
    const names = ['index.html', ...INDEX_SCRIPTS]
    const found = await Promise.all(names.map(name => exists(join(directory, name))))
    const index = names[found.indexOf(true)]
    if (index === undefined || index === 'index.html') return []
    return `${directory} has ${index}, but no index.html. ${REMEDY}`
  })
  return (await Promise.all(warnings)).flat()
}

function directoriesOf(site: Site | null): ResolvedLocation[] {
  return resolveLocations(site ?? {}).filter(
    ({ directory, pool }) => directory !== undefined && pool === undefined,
  )
}

function exists(file: string): Promise<boolean> {
  return new Promise(resolve => {
    setTimeout(resolve, LOOK_MS, false).unref()
    access(file).then(
      () => resolve(true),
      () => resolve(false),
    )
  })
}
