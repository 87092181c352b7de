/** What nginx answers itself: redirects, files, and the maintenance page. */
import { posix } from 'node:path'
import type { ResolvedLocation } from '../../../model/sites/locations.ts'
import { fallbackOf, isHiddenScript, SCRIPT_PATH } from '../../../model/sites/scripts.ts'
import type { SiteContext } from './context.ts'
import { asUrl, block, inert, type Lines, pattern, when, word } from './words.ts'

/** For an nginx without mime.types. */
const TYPES = [
  'text/html html htm; text/css css; text/plain txt; text/xml xml; text/csv csv; text/markdown md;',
  'text/javascript js mjs; application/json json map; application/manifest+json webmanifest;',
  'application/wasm wasm; application/pdf pdf; application/zip zip; application/rss+xml rss;',
  'image/png png; image/jpeg jpg jpeg; image/gif gif; image/svg+xml svg; image/webp webp;',
  'image/avif avif; image/x-icon ico; font/woff woff; font/woff2 woff2; font/ttf ttf; font/otf otf;',
  'audio/mpeg mp3; audio/ogg ogg; video/mp4 mp4; video/webm webm;',
]
/** An upload must not lead out of the directory. */
const OWN_LINKS = 'disable_symlinks if_not_owner from=$document_root;'
/** Quoting makes a character up to 8 bytes. */
const PAGE_PART = /.{1,480}/gsu

export function typeLines({ inherited }: SiteContext): Lines {
  return inherited.has('types') ? [] : block('types', TYPES)
}

/** The visitor's query is passed on, unless the target has its own. */
export function redirectLines({
  redirect = '',
  status = 301,
  keepPath,
  base,
}: ResolvedLocation): Lines {
  const [, target = '', query, fragment = ''] =
    /^([^?#]*)(\?[^#]*)?(#.*)?$/.exec(inert(asUrl(redirect))) ?? []
  const answer = (path: string) =>
    `return ${status} ${word(`${path}${query ?? '$is_args$args'}${fragment}`)};`
  // As the client has sent it. A second slash after a target of `/` would name another host.
  const rest = word(`^${pattern(asUrl(base))}/[/\\\\]*([^?]*)`)
  const below = `if ($request_uri ~* ${rest}) { ${answer(`${target.replace(/\/$/, '')}/$1`)} }`
  return [...when(keepPath, below), answer(target)]
}

/** @param isFolder the location ends with a slash, and is not exact */
export function directoryLines(place: ResolvedLocation, isFolder: boolean): Lines {
  const { directory = '', base, path, exact, serveScripts } = place
  const fallback = fallbackOf(place)
  const folder = inert(posix.join(directory, '/'))
  const last = fallback === undefined ? '=404' : `${word(inert(fallback))} =404`
  if (!isFolder && !exact && base !== '')
    return [`return 301 ${word(`${inert(asUrl(path))}/$is_args$args`)};`]
  const name = base === '' ? path : path.slice(path.lastIndexOf('/'))
  const file = word(inert(name.replace(/\/$/, '/index.html')))
  if (exact && isHiddenScript(name, place)) return ['return 404;']
  if (exact) return [`root ${word(folder)};`, OWN_LINKS, `try_files ${file} ${last};`]
  return [
    String.raw`if ($uri ~ "/\.(?!well-known/)") { return 404; }`,
    // With a final slash, the name matches no file. A folder with that name, or the fallback, still responds.
    ...when(!serveScripts, `rewrite ${word(`(?i)${SCRIPT_PATH}`)} $uri/ last;`),
    `${base === '' ? 'root' : 'alias'} ${word(folder)};`,
    OWN_LINKS,
    `index index.html${fallback === undefined ? '' : ` ${word(inert(base + fallback))}`};`,
    ...when(fallback, `try_files $uri $uri/ ${last};`),
  ]
}

/** The page is part of the configuration, so it needs no file, and answers every method. */
export function maintenanceLocation(page: string): Lines {
  const parts = page.replaceAll('\0', '').match(PAGE_PART) ?? []
  return block('location @maintenance', [
    'if ($raft_rule != maintenance) { return 503; }',
    'types { }',
    'default_type "text/html; charset=utf-8";',
    'set $raft_key "";',
    ...parts.map(part => `set $raft_key ${word(`\${raft_key}${inert(part)}`)};`),
    'return 503 $raft_key;',
  ])
}
