/**
 * Determines which files the options `listing`, `serveScripts` and `followLinks` expose, and which
 * programs are served as downloads. A token must not widen that through any option or path.
 */
import { posix } from 'node:path'
import { fileBaseOf, type ResolvedLocation, resolveLocations } from '../../model/sites/locations.ts'
import {
  barePath,
  covers,
  hasMatcher,
  isSameMatcher,
  pathKey,
  type Selector,
  type SitePath,
} from '../../model/sites/parts.ts'
import { fallbackOf } from '../../model/sites/scripts.ts'
import type { Site } from '../../model/sites/site.ts'

type Switch = 'listing' | 'serveScripts' | 'followLinks' | 'hasDownloads'

interface Files {
  /** A folder or a file on the gateway. */
  readonly path: string
  /** The suffixes or the pattern that select files in the folder. Empty selects all files. */
  readonly matcher: string
}

interface Shown extends Files {
  /** The files for which a path turns the option off again. */
  readonly except: readonly Files[]
}

/**
 * Returns the folders and files that the option exposes in `site` but did not expose in `stored`.
 */
export function newlyShown(option: Switch, site: Site, stored: Site = {}): string[] {
  const now = shownBy(option, site)
  const before = now.length === 0 ? [] : shownBy(option, stored)
  const added = now.filter(shown => !before.some(old => includes(old, shown)))
  return [...new Set(added.map(({ path }) => path))]
}

function shownBy(option: Switch, site: Site): Shown[] {
  const turnedOff = (site.paths ?? []).filter(
    entry => option !== 'hasDownloads' && entry[option] === false,
  )
  const isOn = (each: ResolvedLocation): boolean | undefined =>
    each[option] || (option === 'hasDownloads' && each.serveScripts)
  const showing = resolveLocations(site).filter(each => isOn(each) && each.directory)
  return showing.flatMap(location => {
    const { path, exact, directory = '' } = location
    const inner = turnedOff.flatMap((entry): Selector[] => {
      if (exact || (hasMatcher(location) && isTriedLater(entry, location, site))) return []
      if (covers(location, barePath(entry))) return [entry]
      return hasMatcher(entry) && covers(entry, path) ? [{ ...entry, path }] : []
    })
    const own = {
      ...filesOf(location, location),
      except: inner.map(each => filesOf(each, location)),
    }
    // A fallback may lie outside the path's folder.
    const fallback =
      option === 'serveScripts' &&
      !fallbackOf({ fallback: location.fallback }) &&
      fallbackOf(location)
    return fallback
      ? [own, { path: posix.join(directory, fallback), matcher: '', except: [] }]
      : [own]
  })
}

/** Whether nginx tries the suffixes or the pattern of `entry` after those of `location`. */
function isTriedLater(entry: SitePath, location: ResolvedLocation, { paths = [] }: Site): boolean {
  const own = paths.findIndex(each => isSameMatcher(each, location))
  return hasMatcher(entry) && paths.indexOf(entry) > own
}

/** Returns where `location` looks for the files of an entry. */
function filesOf(entry: Selector, location: ResolvedLocation): Files {
  const rest = barePath(entry).slice(fileBaseOf(location).length)
  return {
    path: posix.resolve(location.directory ?? '/', `./${rest}`),
    matcher: hasMatcher(entry) ? pathKey({ ...entry, path: '/' }) : '',
  }
}

function includes(old: Shown, shown: Shown): boolean {
  const staysHidden = (hidden: Files): boolean => {
    const isAround = covers(hidden, shown.path)
    if (!isAround && !covers(shown, hidden.path)) return true
    const overlap = isAround ? { ...hidden, path: shown.path } : hidden
    return shown.except.some(each => contains(each, overlap))
  }
  return contains(old, shown) && old.except.every(staysHidden)
}

function contains(outer: Files, inner: Files): boolean {
  return (outer.matcher === '' || outer.matcher === inner.matcher) && covers(outer, inner.path)
}
