/** Serving the files of a directory. */
import { posix } from 'node:path'
import {
  block,
  directive,
  ifBlock,
  type Statements,
  when,
} from '../../../compiler/output/directives.ts'
import { template, text, verbatim } from '../../../compiler/output/values.ts'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { fallbackOf, isHiddenScript, SCRIPT_PATH } from '../../../model/sites/scripts.ts'
import type { SiteScope } from './context.ts'
import { asUrl } from './escapes.ts'

/** For an nginx without mime.types. */
const TYPES = block(
  'types',
  [],
  [
    directive('text/html', 'html', 'htm'),
    directive('text/css', 'css'),
    directive('text/plain', 'txt'),
    directive('text/xml', 'xml'),
    directive('text/csv', 'csv'),
    directive('text/markdown', 'md'),
    directive('text/javascript', 'js', 'mjs'),
    directive('application/json', 'json', 'map'),
    directive('application/manifest+json', 'webmanifest'),
    directive('application/wasm', 'wasm'),
    directive('application/pdf', 'pdf'),
    directive('application/zip', 'zip'),
    directive('application/rss+xml', 'rss'),
    directive('image/png', 'png'),
    directive('image/jpeg', 'jpg', 'jpeg'),
    directive('image/gif', 'gif'),
    directive('image/svg+xml', 'svg'),
    directive('image/webp', 'webp'),
    directive('image/avif', 'avif'),
    directive('image/x-icon', 'ico'),
    directive('font/woff', 'woff'),
    directive('font/woff2', 'woff2'),
    directive('font/ttf', 'ttf'),
    directive('font/otf', 'otf'),
    directive('audio/mpeg', 'mp3'),
    directive('audio/ogg', 'ogg'),
    directive('video/mp4', 'mp4'),
    directive('video/webm', 'webm'),
  ],
)
/** An upload must not lead out of the directory. */
const OWN_LINKS = directive('disable_symlinks', 'if_not_owner', 'from=$document_root')
const NOT_FOUND = directive('return', 404)

/** For the whole site. */
export function fileTypes({ locations, inherited }: SiteScope): Statements {
  return when(!inherited.has('types') && locations.some(({ directory }) => directory), TYPES)
}

/** @param isFolder the block is for a prefix that ends with a slash */
export function directoryDirectives(location: ResolvedLocation, isFolder: boolean): Statements {
  const { base, path, exact } = location
  if (exact) return oneFile(location)
  if (isFolder || base === '') return wholeFolder(location)
  return [directive('return', 301, template`${asUrl(path)}/$is_args$args`)]
}

function oneFile(location: ResolvedLocation): Statements {
  const { directory = '', base, path } = location
  const name = base === '' ? path : path.slice(path.lastIndexOf('/'))
  if (isHiddenScript(name, location)) return [NOT_FOUND]
  const files = [name.replace(/\/$/, '/index.html'), ...fallbacksOf(location)]
  return [
    directive('root', text(posix.join(directory, '/'))),
    OWN_LINKS,
    directive('try_files', ...files.map(text), '=404'),
  ]
}

function wholeFolder(location: ResolvedLocation): Statements {
  const { directory = '', base, serveScripts } = location
  const fallbacks = fallbacksOf(location)
  return [
    ifBlock(['$uri', '~', '/\\.(?!well-known/)'], [NOT_FOUND]),
    // With a final slash, the name matches no file. A folder with that name, or the fallback, still responds.
    ...when(!serveScripts, directive('rewrite', verbatim(`(?i)${SCRIPT_PATH}`), '$uri/', 'last')),
    directive(base === '' ? 'root' : 'alias', text(posix.join(directory, '/'))),
    OWN_LINKS,
    directive('index', 'index.html', ...fallbacks.map(file => text(base + file))),
    ...when(
      fallbacks.length > 0,
      directive('try_files', '$uri', '$uri/', ...fallbacks.map(text), '=404'),
    ),
  ]
}

/** None or one. */
function fallbacksOf(location: ResolvedLocation): string[] {
  const fallback = fallbackOf(location)
  return fallback === undefined ? [] : [fallback]
}
