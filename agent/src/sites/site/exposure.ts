/**
 * Computes which files a change of a site newly exposes to visitors. rights.ts uses the result: a
 * token that may only edit its site must not expose more than an administrator has allowed.
 *
 * The options `listing`, `serveScripts` and `followLinks` expose files. It is not enough to
 * compare these options before and after the change: a path inherits an option from the site, and a
 * path below it can turn the option off again. So this file compares the folders on disk to which
 * each option applies.
 *
 * A "location" is the site itself or one entry of its `paths`, with all options that it inherits.
 * An entry "has a matcher" if it selects files by suffixes or by a pattern. `covers(a, b)` tests
 * whether the path `b` is `a.path` or lies below it.
 */
import { posix } from 'node:path'
import { fileBaseOf, type ResolvedLocation, resolveLocations } from '../model/sites/locations.ts'
import {
  barePath,
  covers,
  hasMatcher,
  isSameMatcher,
  pathKey,
  type Selector,
  type SitePath,
} from '../model/sites/parts.ts'
import { fallbackOf } from '../model/sites/scripts.ts'
import type { Site } from '../model/sites/site.ts'

type ExposingOption = 'listing' | 'serveScripts' | 'followLinks'

/** A set of files: all files below `path` that `matcher` selects. */
interface FileSet {
  /** A folder or a file on the gateway. */
  readonly path: string
  /** The suffixes or the pattern that select files in the folder. Empty selects all files. */
  readonly matcher: string
}

/** The files that one location exposes. */
interface ExposedFiles extends FileSet {
  /** The files that stay hidden, because an entry of `paths` turns the option off for them. */
  readonly except: readonly FileSet[]
}

/**
 * Returns the folders and files that the option exposes in `site` but did not expose in `stored`.
 */
export function newlyExposedPaths(option: ExposingOption, site: Site, stored: Site = {}): string[] {
  const now = exposedBy(option, site)
  const before = now.length === 0 ? [] : exposedBy(option, stored)
  const added = now.filter(current => !before.some(old => wasExposed(old, current)))
  return [...new Set(added.map(({ path }) => path))]
}

/** Returns the exposed files of each location that has a directory and has this option on. */
function exposedBy(option: ExposingOption, site: Site): ExposedFiles[] {
  const turnedOff = (site.paths ?? []).filter(entry => entry[option] === false)
  const exposing = resolveLocations(site).filter(location => location[option] && location.directory)
  return exposing.flatMap(location => {
    const { path, exact, directory = '' } = location

    // Collects the entries of `paths` that turn the option off for a part of this location. That
    // includes entries with a matcher in an enclosing path: `*.php` in `/` also applies to the
    // location `/docs`.
    const exceptions = turnedOff.flatMap((entry): Selector[] => {
      if (exact || (hasMatcher(location) && isTriedLater(entry, location, site))) return []
      if (covers(location, barePath(entry))) return [entry]
      return hasMatcher(entry) && covers(entry, path) ? [{ ...entry, path }] : []
    })
    const exposed = {
      ...fileSetOnDisk(location, location),
      except: exceptions.map(entry => fileSetOnDisk(entry, location)),
    }

    // The option `fallback` names the file that is served in place of a missing one. If that file
    // is a script, `serveScripts` exposes it too, even if it lies outside the path's folder.
    // `fallbackOf` returns the fallback only if it may be served, so it is called twice to
    // recognize a script: a script is refused without `serveScripts` (the first call), and allowed
    // with it (the second).
    const fallback =
      option === 'serveScripts' &&
      !fallbackOf({ fallback: location.fallback }) &&
      fallbackOf(location)
    return fallback
      ? [exposed, { path: posix.join(directory, fallback), matcher: '', except: [] }]
      : [exposed]
  })
}

/** Whether nginx tries the suffixes or the pattern of `entry` after those of `location`. */
function isTriedLater(entry: SitePath, location: ResolvedLocation, { paths = [] }: Site): boolean {
  const locationIndex = paths.findIndex(path => isSameMatcher(path, location))
  return hasMatcher(entry) && paths.indexOf(entry) > locationIndex
}

/** Returns the files on disk from which `location` serves the URLs that `entry` selects. */
function fileSetOnDisk(entry: Selector, location: ResolvedLocation): FileSet {
  // `fileBaseOf` returns the leading part of the URL path that is cut off before the file is looked
  // up.
  const rest = barePath(entry).slice(fileBaseOf(location).length)
  return {
    path: posix.resolve(location.directory ?? '/', `./${rest}`),
    matcher: hasMatcher(entry) ? pathKey({ ...entry, path: '/' }) : '',
  }
}

/**
 * Returns true if all files of `current` were already exposed by `old`. That needs two things:
 * `old` contains the files of `current`, and the files that `old` kept hidden stay hidden.
 */
function wasExposed(old: ExposedFiles, current: ExposedFiles): boolean {
  const staysHidden = (hidden: FileSet): boolean => {
    const enclosesCurrent = covers(hidden, current.path)
    if (!enclosesCurrent && !covers(current, hidden.path)) return true
    const overlap = enclosesCurrent ? { ...hidden, path: current.path } : hidden
    return current.except.some(exception => contains(exception, overlap))
  }
  return contains(old, current) && old.except.every(staysHidden)
}

function contains(outer: FileSet, inner: FileSet): boolean {
  return (outer.matcher === '' || outer.matcher === inner.matcher) && covers(outer, inner.path)
}
