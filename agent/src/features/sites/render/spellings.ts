/**
 * Spellings of a path that would get around a path's own access, because a server reads them differently than nginx.
 *
 * nginx chooses by the normalised path, and passes on the one that it has got. Express ignores capitals and a final slash, and
 * leaves `..` alone. Tomcat drops `;` and the rest of that segment. A URL parser reads `\` as `/`.
 *
 * nginx and `explain` use the same expressions. No input makes them backtrack far.
 */

import { type ResolvedLocation, resolveLocations } from '../../../model/sites/locations.ts'
import { pathsAround } from '../../../model/sites/parts.ts'
import type { Site } from '../../../model/sites/site.ts'
import { isGuarded } from './access.ts'
import { type Lines, pattern, word } from './words.ts'

/** For the target as it was sent, in any case: a segment `..`, or an escaped slash after a `;`. */
const ODD_TARGET = String.raw`^[^?]*(?:(?:[/\\]|%2f|%5c)(?:\.|%2e){2}(?:[/\\;?#]|%2f|%5c|%3b|$)|;[^/?;]*%2f)`
const PARAMETERS = '(?:;[^/]*(?![^/]))?'
const SLASHES = String.raw`(?:[/\\]\.?${PARAMETERS}(?=[/\\]|$))*`

interface Spelling {
  /** in any case: what a server may take for the path */
  readonly loose: string
  /** what nginx takes for it, or for another path of the site */
  readonly strict: string
}

export function spellingLines(site: Site): Lines {
  if (!isAtRisk(site)) return []
  return [
    `if ($request_uri ~* ${word(ODD_TARGET)}) { return 400; }`,
    ...spellingsOf(site).map(
      ({ loose, strict }) => `if ($uri ~ ${word(`^(?!${strict})(?i)${loose}`)}) { return 400; }`,
    ),
  ]
}

/** Whether those lines refuse a request. @param path as nginx has normalised it */
export function isOddSpelling(site: Site, target: string, path: string): boolean {
  const isOdd = ({ loose, strict }: Spelling) => begins(path, loose, 'i') && !begins(path, strict)
  return isAtRisk(site) && (begins(target, ODD_TARGET, 'i') || spellingsOf(site).some(isOdd))
}

function isAtRisk(site: Site): boolean {
  const { paths = [] } = site
  return paths.some(({ access }) => access) && resolveLocations(site).some(({ pool }) => pool)
}

function spellingsOf(site: Site): Spelling[] {
  const [whole, ...places] = resolveLocations(site)
  const guarded = places.filter(
    ({ pool, access }) => pool !== undefined && access !== whole.access && isGuarded(access),
  )
  const isCovered = (place: ResolvedLocation) =>
    pathsAround(guarded, place).at(-1)?.access === place.access
  return guarded
    .filter(place => !isCovered(place))
    .map(place => {
      const loose = looseOf(place)
      const own = strictOf(place)
      const twins = places.filter(({ path }) => begins(path, loose, 'i') && !begins(path, own))
      return { loose, strict: [own, ...twins.map(strictOf)].join('|') }
    })
}

function strictOf({ path, exact }: ResolvedLocation): string {
  return `${pattern(path)}${exact ? '$' : '(?:/|$)'}`
}

function looseOf({ path, exact }: ResolvedLocation): string {
  const segments = path.split('/').filter(Boolean)
  const start = segments.map(each => String.raw`${SLASHES}[/\\]${pattern(each)}${PARAMETERS}`)
  return `${start.join('')}${exact ? `${SLASHES}$` : String.raw`(?:[/\\]|$)`}`
}

function begins(text: string, source: string, flags = ''): boolean {
  return new RegExp(`^(?:${source})`, flags).test(text)
}
