/** The mistakes of a location with FastCGI or uwsgi. */
import type { FieldError } from './api-types.ts'
import { type ResolvedLocation, resolveLocations } from './locations.ts'
import { locationsOf, pathKey, protocolOf, type SpecLocation } from './parts.ts'
import { checkedScript, frontControllerOf, isListed, runsPhp } from './php.ts'
import type { SiteSpec } from './site.ts'

export function phpFaults(site: SiteSpec): FieldError[] {
  const ofEntries = locationsOf(site).flatMap(([prefix, own]) =>
    [...ofTarget(own), ...ofCheck(own, site)].map(({ field, message }) => ({
      field: prefix + field,
      message,
    })),
  )
  return [...ofEntries, ...ofFrontControllers(site)]
}

/** With the protocol that `php` stands for. */
function resolvedOf(site: SiteSpec): ResolvedLocation[] {
  const withProtocol = <Own extends SpecLocation>(own: Own): Own =>
    own.php ? { ...own, protocol: 'fastcgi' } : own
  return resolveLocations({ ...withProtocol(site), paths: site.paths?.map(withProtocol) })
}

function ofTarget(own: SpecLocation): FieldError[] {
  if (Object.hasOwn(own.params ?? {}, 'CONTENT_LENGTH'))
    return [{ field: 'params.CONTENT_LENGTH', message: 'nginx sets it itself' }]
  if (protocolOf(own) !== 'fastcgi') return []
  if (own.to !== undefined)
    return [{ field: 'to', message: 'name the backends for FastCGI with php, beside a directory' }]
  if (own.pool !== undefined && own.directory === undefined)
    return [{ field: 'protocol', message: 'fastcgi needs the directory that has the scripts' }]
  if (own.fallback === undefined) return []
  return [{ field: 'fallback', message: 'with PHP, the front controller takes its place' }]
}

/** Whoever may not change the list of scripts must not get around it. Each script is named once, for its first location. */
function ofFrontControllers(site: SiteSpec): FieldError[] {
  const errors = new Map<string, FieldError>()
  for (const location of resolvedOf(site).filter(runsPhp)) {
    const script = frontControllerOf(location)?.script
    if (script === undefined || isListed(script, location) || errors.has(script)) continue
    const at = site.paths?.findIndex(each => pathKey(each) === pathKey(location)) ?? -1
    errors.set(script, {
      field: at < 0 ? 'frontController' : `paths.${at}.frontController`,
      message: `${script} is not among the scripts that may run: add it to them, or name another front controller, or none`,
    })
  }
  return [...errors.values()]
}

function ofCheck(own: SpecLocation, site: SiteSpec): FieldError[] {
  const { php, check } = own
  if (!php || !check || check === 'tcp') return []
  const location = resolvedOf(site).find(each => pathKey(each) === (pathKey(own) || '/'))
  if (checkedScript(check, location ?? own) !== null) return []
  return [{ field: 'check', message: `${check} reaches no script that may run` }]
}
