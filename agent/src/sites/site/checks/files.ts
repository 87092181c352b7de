/**
 * Checks for likely mistakes with directories, and with the options that name files: fallbacks,
 * error pages and scripts.
 *
 * An `entry` is the site itself or one of its paths, with only the options that the user has
 * written there. A `location` has the inherited options too.
 */

import { access, lstat, opendir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { covers, pathKey, type SpecLocation } from '../../model/sites/parts.ts'
import { fallbackOf, isHiddenName, isHiddenScript } from '../../model/sites/scripts.ts'
import {
  type CheckedSite,
  fullFieldName,
  inEachLocation,
  isRetargeted,
  locationAt,
  type Remark,
  resultOrTimeout,
  type SiteCheck,
  type SlowSiteCheck,
  versionsAt,
} from './site-check.ts'

const SCRIPT_REMEDY =
  'a directory does not run scripts, and does not serve their source. To run PHP, add --php with the address of php-fpm; run other applications as backends and use --to; to publish the source, use --serve-scripts'
const INDEX_FILES = ['index.html', 'index.php', 'index.phtml', 'index.cgi', 'index.jsp']
/** Matches paths that are usual on a server's disk, and unusual in a URL. */
const DISK_FOLDER = /^\/(?:var\/www|usr\/share|etc\/nginx|srv\/[^/]+|opt\/[^/]+)\//
/** The statuses with which nginx responds when the backends have failed. */
const BACKEND_FAILURE_STATUSES = ['502', '504']
/** Timeout for file access, because the directory may be on a network share that hangs. */
const FILE_TIMEOUT_MS = 500

/**
 * Reports an exact path or a fallback that is never served, because it is a script or a dotfile.
 */
const HIDDEN_FILE: SiteCheck = {
  reason: 'FILE_NOT_SERVED',
  severity: 'inform',
  *check(site) {
    for (const location of staticDirectoriesOf(site)) {
      const { fallback, exact, path, owner } = location
      const field = fullFieldName(site, owner, 'fallback')
      // `isHiddenScript` is true for a script whose source the location does not serve, and
      // `isHiddenName` for a dotfile. `fallbackOf` returns undefined if the fallback is such a
      // script.
      if (exact && isHiddenScript(path, location))
        yield {
          field: fullFieldName(site, location, 'path'),
          message: `${pathKey(location)} is a script`,
          remedy: SCRIPT_REMEDY,
        }
      else if (fallback !== undefined && isHiddenName(fallback))
        yield {
          field,
          message: `the fallback ${fallback} is not used: names that begin with a dot are not served`,
          remedy: 'rename the file',
        }
      else if (fallback !== undefined && fallbackOf(location) === undefined)
        yield {
          field,
          message: `the fallback ${fallback} is a script, so it is not used`,
          remedy: SCRIPT_REMEDY,
        }
    }
  },
}

/**
 * Reports a path on disk, such as `/var/www/404.html`, in an option that takes a URL path of the
 * site. The mistake is common, because nginx's own directives often take a path on disk.
 */
const PATH_ON_DISK: SiteCheck = {
  reason: 'PATH_ON_DISK',
  severity: 'warn',
  // Without its error page, a visitor still gets the status.
  isLoss: (change, { field = '' }) =>
    versionsAt(change, field).old !== undefined && !field.includes('errorPages.'),
  check: inEachLocation(function* (entry, { locations }) {
    const directories = locations
      .flatMap(({ directory, phpRoot }) => [directory, phpRoot])
      .filter(directory => directory !== undefined)
      .map(directory => directory.replace(/\/$/, ''))
      // A directory such as /app is ignored, because /app is just as likely to be a URL path.
      .filter(directory => directory.lastIndexOf('/') > 0)
    for (const [field, path] of sitePathsOf(entry)) {
      const directory = directories.find(candidate => path.startsWith(`${candidate}/`))
      if (directory === undefined && !DISK_FOLDER.test(path)) continue
      // If an entry of `paths` covers this value, the value really is a URL path of the site.
      if (locations.some(other => other.owner && other.path !== '/' && covers(other, path)))
        continue
      yield {
        field,
        message: `${path} looks like a path on the disk, but is looked up as a path of the site`,
        remedy: directory
          ? `write ${path.slice(directory.length)}`
          : 'give the path at which the site serves the file, such as /404.html',
      }
    }
  }),
}

/** Returns the values of all options that take a URL path of the site, each with its field. */
function sitePathsOf(entry: SpecLocation): (readonly [field: string, path: string])[] {
  const { errorPages = {}, scripts = [], fallback, frontController, rewrite, redirect } = entry
  const all = [
    ...Object.entries(errorPages).map(([status, path]) => [`errorPages.${status}`, path] as const),
    ...scripts.map((path, index) => [`scripts.${index}`, path] as const),
    ...Object.entries({ fallback, frontController, rewrite, redirect }),
  ]
  return all.filter((pair): pair is [string, string] => typeof pair[1] === 'string')
}

/**
 * Reports a file name in an option that takes the content itself, such as `respond.body`. The flag
 * `--maintenance-page` reads a file, but the field in a spec does not.
 */
const NAME_AS_CONTENT: SiteCheck = {
  reason: 'FILE_NAME_AS_TEXT',
  severity: 'inform',
  check: inEachLocation(function* (entry, { spec }) {
    const page = entry === spec ? spec.maintenance?.page : undefined
    const texts = { 'respond.body': entry.respond?.body, 'maintenance.page': page }
    for (const [field, text = ''] of Object.entries(texts)) {
      if (!/^@?[\w./-]+\.(?:html?|txt|json)$/.test(text)) continue
      yield {
        field,
        message: `visitors get the text ${text}, and not the file of that name`,
        remedy: "give the file's content",
      }
    }
  }),
}

/** Reports an error page whose path leads to no file, or to the backends that have just failed. */
const UNSERVED_ERROR_PAGE: SiteCheck = {
  reason: 'ERROR_PAGE_NOT_SERVED',
  severity: 'inform',
  check: inEachLocation(function* (entry, site) {
    const failingPool = locationAt(site, entry.path ?? '/')?.pool
    for (const [status, path] of Object.entries(entry.errorPages ?? {})) {
      const location = locationAt(site, path)
      if (location === undefined || location.rewrite !== undefined) continue
      const { pool, directory, respond } = location
      const needsFailingPool = pool === failingPool && BACKEND_FAILURE_STATUSES.includes(status)
      if ((directory ?? respond ?? location.machine) !== undefined) continue
      if (pool !== undefined && !needsFailingPool) continue
      const cause = pool ? 'comes from the backends that have just failed' : 'leads to no file'
      yield {
        field: `errorPages.${status}`,
        message: `the page ${path} for ${status} ${cause}, so visitors do not get it`,
        remedy: `give ${path} a directory: --exact-path ${path} --directory DIRECTORY`,
      }
    }
  }),
}

/** The checks of this file that need no I/O. */
export const FILE_CHECKS: readonly SiteCheck[] = [
  HIDDEN_FILE,
  PATH_ON_DISK,
  NAME_AS_CONTENT,
  UNSERVED_ERROR_PAGE,
]

/**
 * Reports a directory whose only index file is a script, such as index.php, although the site runs
 * no scripts. The check sees only the directory on the leader's host.
 */
export const INDEX_CHECK: SlowSiteCheck = {
  reason: 'INDEX_IS_SCRIPT',
  severity: 'inform',
  isLoss: isRetargeted,
  check({ after }) {
    // An application may serve only its assets from the directory, and leave the index to backends.
    const withBackends = after?.locations.flatMap(
      ({ directory, pool }) => (pool && directory) || [],
    )
    const needsIndex = ({
      directory = '',
      serveScripts,
      fallback,
      suffixes,
      exact,
    }: ResolvedLocation) =>
      !(serveScripts || fallback || suffixes || exact || withBackends?.includes(directory))
    return checkDirectories(after, needsIndex, checkIndex)
  },
}

async function checkIndex(directory: string, field: string): Promise<Remark[]> {
  const found = await Promise.all(INDEX_FILES.map(name => exists(join(directory, name))))
  const index = INDEX_FILES[found.indexOf(true)]
  if (index === undefined || index === 'index.html') return []
  return [{ field, message: `${directory} has ${index}, but no index.html`, remedy: SCRIPT_REMEDY }]
}

/** Returns the locations that serve a directory without PHP or other backends. */
function staticDirectoriesOf({ locations }: CheckedSite): ResolvedLocation[] {
  return locations.filter(({ directory, pool }) => directory !== undefined && pool === undefined)
}

async function exists(file: string): Promise<boolean> {
  const isAccessible = access(file).then(
    () => true,
    () => false,
  )
  return (await resultOrTimeout(FILE_TIMEOUT_MS, isAccessible)) ?? false
}

/** Timeout for reading a directory, because the directory may be on a network share that hangs. */
const LISTING_TIMEOUT_MS = 3_000
const ENTRIES_MAX = 1_000

/**
 * Reports a symbolic link at the top of a site's directory which nginx will not follow. Without
 * `followLinks`, a link and its target must have the same owner. Otherwise visitors get an error
 * with no hint of the cause. The check sees only the directories on the leader's host.
 */
export const LINK_CHECK: SlowSiteCheck = {
  reason: 'LINK_NOT_FOLLOWED',
  severity: 'inform',
  isLoss: isRetargeted,
  check: ({ after }) => checkDirectories(after, ({ followLinks }) => !followLinks, checkLinks),
}

async function checkLinks(directory: string, field: string): Promise<Remark[]> {
  const search = foreignLinkIn(directory).catch(() => null)
  const link = await resultOrTimeout(LISTING_TIMEOUT_MS, search)
  if (!link) return []
  const message = `the link ${link} and its target have different owners, so nothing behind it is served`
  return [{ field, message, remedy: 'give both one owner, or add --follow-links' }]
}

/** Returns the first link in the directory whose target has another owner, or null. */
async function foreignLinkIn(directory: string): Promise<string | null> {
  let count = 0
  for await (const entry of await opendir(directory)) {
    if (++count > ENTRIES_MAX) break
    if (!entry.isSymbolicLink() || entry.name.startsWith('.')) continue
    const link = join(directory, entry.name)
    const [linkStats, targetStats] = await Promise.all([lstat(link), stat(link).catch(() => null)])
    if (targetStats !== null && targetStats.uid !== linkStats.uid) return link
  }
  return null
}

/** Checks each directory of the wanted locations once. */
function* checkDirectories(
  site: CheckedSite | null,
  isWanted: (location: ResolvedLocation) => boolean,
  check: (directory: string, field: string) => Promise<Remark[]>,
): Generator<Promise<Remark[]>> {
  if (site === null) return
  const owners = new Map(site.locations.filter(isWanted).map(each => [each.directory, each.owner]))
  for (const [directory, owner] of owners)
    if (directory) yield check(directory, fullFieldName(site, owner, 'directory'))
}
