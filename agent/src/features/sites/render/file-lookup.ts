/**
 * A directory in which a missing file is not the end, or which a regular expression serves, where `alias` has another meaning.
 * The location tries only the file itself. All else happens in a named location, after the access was checked. Another file is
 * reached by a rewrite, so that the rules for its own path apply too.
 */
import { posix } from 'node:path'
import {
  directive,
  entry,
  ifBlock,
  map,
  type Statements,
  set,
  VOLATILE,
  when,
} from '../../../compiler/output/directives.ts'
import { template, text, type Value, variable, verbatim } from '../../../compiler/output/values.ts'
import { fileBaseOf, type ResolvedLocation } from '../../../model/sites/locations.ts'
import { hasMatcher } from '../../../model/sites/parts.ts'
import { fallbackOf, HIDDEN_NAME, SCRIPT_PATH } from '../../../model/sites/scripts.ts'
import { rootDirectives } from './files.ts'

/** A method, a space, and the beginning of the path that the directory leaves out. */
const REQUEST = 'rn_file_base'
/** With its final slash, it is no file. */
const NO_FILE = '/.raft-none/'

const PUBLIC_FILE = fileVariable('rn_public_file', [HIDDEN_NAME, `(?i)${SCRIPT_PATH}`])
const FILE_OR_SCRIPT = fileVariable('rn_any_file', [HIDDEN_NAME])
/** As the visitor has sent it, without a final slash. A second slash at its beginning would name another host. */
const BARE_PATH = variable('rn_bare_path', [
  map('$request_uri', 'rn_bare_path', [entry(String.raw`~^[/\\]*([^?]*[^?/])`, '/$1')]),
])

/** The path in the directory; `NO_FILE` if it is hidden, or if the method reads no file. */
function fileVariable(name: string, hidden: readonly string[]): Value {
  // The compiler may test these lines without the sites that set the variable.
  const request = variable(REQUEST, [map('', REQUEST, [])])
  return variable(name, [
    map(template`${request}?$uri`, name, [
      VOLATILE,
      entry('default', NO_FILE),
      ...hidden.map(regex => entry(`~${regex}`, NO_FILE)),
      entry(String.raw`~(?s)^(?:GET|HEAD) ([^?]*)\?\1(/.*)`, '$2'),
    ]),
  ])
}

function fileOf({ serveScripts }: ResolvedLocation): Value {
  return serveScripts ? FILE_OR_SCRIPT : PUBLIC_FILE
}

/** Whether files.ts cannot serve it. A `.gz` file must not be sent for a file that does not exist, so that needs a look too. */
export function needsLookup(location: ResolvedLocation): boolean {
  const { pool, exact, path, base, extensions = [], precompressed } = location
  const isBelowBase = base !== '' && base !== path.replace(/\/$/, '')
  if (pool !== undefined || isBelowBase) return true
  if (exact && base !== '') return false
  return hasMatcher(location) || extensions.length > 0 || precompressed === true
}

/** @param next the named location for a missing file */
export function tryFile(location: ResolvedLocation, next: Value): Statements {
  const { pool } = location
  // Without backends, nginx itself refuses to post to a file.
  const method = pool === undefined ? text('GET') : variable('request_method')
  return [
    ...rootDirectives(location),
    set(REQUEST, template`${method} ${fileBaseOf(location)}`),
    directive('try_files', fileOf(location), next),
  ]
}

/** For that named location. If none of these applies, the request is left to the directives after them. */
export function otherFiles(location: ResolvedLocation): Statements {
  const { extensions = [] } = location
  const file = onDisk(location, fileOf(location))
  return [
    ...rootDirectives(location),
    ...extensions.map(extension =>
      ifBlock(
        ['-f', template`${file}.${extension}`],
        [directive('rewrite', '^', template`$uri.${extension}`, 'last')],
      ),
    ),
    ifBlock(
      ['-f', template`${file}/index.html`],
      [directive('rewrite', '/\\z', template`$uri${'index.html'}`, 'last'), redirectTo('/')],
    ),
  ]
}

/** What follows `otherFiles` in a directory without backends. */
export function withoutFile(location: ResolvedLocation): Statements {
  const { extensions = [], listing } = location
  const file = fileOf(location)
  const page = onDisk(location, withoutSlash(file))
  const fallback = fallbackOf(location)
  return [
    ...extensions.map(extension =>
      ifBlock(['-f', template`${page}.${extension}`], [redirectTo('')]),
    ),
    ...when(
      listing,
      directive('index', 'index.html'),
      directive('autoindex', 'on'),
      ifBlock(
        ['-d', onDisk(location, file)],
        [directive('rewrite', '/\\z', file, 'break'), redirectTo('/')],
      ),
    ),
    ...(fallback === undefined
      ? [directive('return', 404)]
      : [
          ifBlock(['$uri', '~', verbatim(HIDDEN_NAME)], [directive('return', 404)]),
          directive('try_files', text(fallback), '=404'),
        ]),
  ]
}

/** `NO_FILE` unless the path ends with a slash. */
function withoutSlash(file: Value): Value {
  const name = `${file.source.slice(1)}p`
  return variable(name, [
    map(file, name, [VOLATILE, entry('default', NO_FILE), entry(String.raw`~(?s)^(.+)/\z`, '$1')]),
  ])
}

function onDisk({ directory = '' }: ResolvedLocation, file: Value): Value {
  return template`${posix.join(directory, '/').slice(0, -1)}${file}`
}

function redirectTo(end: '/' | ''): Statements[number] {
  return directive('return', 301, template`${BARE_PATH}${end}$is_args$args`)
}
