/** The mistakes of a location with FastCGI or uwsgi. */
import type { FieldError } from '../../../types/field-errors.ts'
import { type ResolvedLocation, resolveLocations } from './locations.ts'
import { locationsOf, pathKey, protocolOf, type SpecLocation } from './parts.ts'
import { checkedScript, frontControllerOf, isListed, runsPhp } from './php.ts'
import { capturesOf, highestCapture } from './rewrites.ts'
import type { SiteSpec } from './site.ts'

/** A directory with PHP has its own way to find files. */
const FOR_PLAIN_FILES = ['fallback', 'extensions', 'listing', 'serveScripts'] as const

export function phpFaults(site: SiteSpec): FieldError[] {
  const entries = locationsOf(site)
  // Resolving is most of the time that it takes to check a site.
  const resolved = entries.some(([, own]) => own.php || runsPhp(own)) ? resolvedOf(site) : []
  const ofEntries = entries.flatMap(([prefix, own]) => {
    const location = resolved.find(each => pathKey(each) === (pathKey(own) || '/')) ?? own
    const faults = [
      ...ofTarget(own),
      ...ofCaptures(own),
      ...(runsPhp(location) ? [...ofFiles(own), ...ofCheck(own, location)] : []),
    ]
    return faults.map(({ field, message }) => ({ field: prefix + field, message }))
  })
  return [...ofEntries, ...ofFrontControllers(site, resolved)]
}

/** With the protocol that `php` stands for. */
function resolvedOf(site: SiteSpec): readonly ResolvedLocation[] {
  const withProtocol = <Own extends SpecLocation>(own: Own): Own =>
    own.php ? { ...own, protocol: 'fastcgi' } : own
  return resolveLocations({ ...withProtocol(site), paths: site.paths?.map(withProtocol) })
}

function ofTarget(own: SpecLocation): FieldError[] {
  if (Object.hasOwn(own.params ?? {}, 'CONTENT_LENGTH'))
    return [{ field: 'params.CONTENT_LENGTH', message: 'nginx sets it itself' }]
  if (protocolOf(own) !== 'fastcgi') return []
  const message =
    'cannot name FastCGI backends: give them with php (--php), together with a directory'
  if (own.to !== undefined) return [{ field: 'to', message }]
  if (own.pool === undefined || own.directory !== undefined) return []
  return [{ field: 'protocol', message: 'fastcgi needs the directory that has the scripts' }]
}

/** Whoever may not change the list of scripts must not get around it. Each script is named once, for its first location. */
function ofFrontControllers(site: SiteSpec, resolved: readonly ResolvedLocation[]): FieldError[] {
  const errors = new Map<string, FieldError>()
  for (const location of resolved.filter(runsPhp)) {
    const script = frontControllerOf(location)?.script
    if (script === undefined || isListed(script, location) || errors.has(script)) continue
    const at = site.paths?.findIndex(each => pathKey(each) === pathKey(location)) ?? -1
    errors.set(script, {
      field: at < 0 ? 'frontController' : `paths.${at}.frontController`,
      message: `${script} is not among the scripts that may run: add it to the scripts, choose another front controller, or turn the front controller off`,
    })
  }
  return [...errors.values()]
}

function ofFiles(own: SpecLocation): FieldError[] {
  const message = 'has no effect with PHP: set this option on a path with a directory of its own'
  return FOR_PLAIN_FILES.filter(field => own[field]).map(field => ({ field, message }))
}

function ofCaptures(own: SpecLocation): FieldError[] {
  const highest = highestCapture(own.frontController || '')
  if (highest <= (own.pattern === undefined ? 0 : capturesOf(own))) return []
  const message = `there is no $${highest}: captures are the groups of this entry's pattern`
  return [{ field: 'frontController', message }]
}

function ofCheck({ php, check }: SpecLocation, location: SpecLocation): FieldError[] {
  if (!php || !check || check === 'tcp' || checkedScript(check, location) !== null) return []
  const message = `${check} reaches no script that may run: check the path of such a script, or use tcp`
  return [{ field: 'check', message }]
}
