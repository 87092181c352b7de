/**
 * A directory whose scripts php-fpm runs. For the request's path in the directory, the first of these applies:
 *
 *     a listed script that exists    runs, with the rest of the path as PATH_INFO; for a folder, its index.php
 *     a file, but no script source   is served; for a folder, its index.html
 *     a name with a dot, or .php     404
 *     all else                       goes to the front controller
 *
 * All happens in one location and leaves `$uri` as it is, so the access is checked once, and a retry finds the location again.
 *
 * What must never happen: php-fpm gets a name that is not listed, or is not a file, since it then searches the path for one.
 */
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
import {
  frontControllerOf,
  INDEX_SCRIPT,
  listedScripts,
  REFUSED_PATH,
  rivalsOf,
  SCRIPT_AND_PATH_INFO,
} from '../../../model/sites/php.ts'
import { HIDDEN_NAME, SCRIPT_PATH } from '../../../model/sites/scripts.ts'
import { PATH_INFO, REAL_ROOT, SCRIPT } from './cgi-params.ts'
import type { SiteScope } from './context.ts'
import { escapeRegex } from './escapes.ts'
import { rootDirectives } from './files.ts'
import { regexOf } from './matchers.ts'

/** The request's path in the directory. Empty once a script has got the request. */
const PATH = 'rn_php_path'
/** The path by which a visitor would name the script itself. */
const SCRIPT_URL = 'rn_php_url'
const FOLDER = String.raw`~/\z`

/** As `namedScript`. */
const NAMED_SCRIPT = variable('rn_php_named', [
  // The compiler may test these lines without the sites that set the variable.
  map('', PATH, []),
  map(variable(PATH), 'rn_php_named', [
    VOLATILE,
    entry(`~${SCRIPT_AND_PATH_INFO}`, '$1'),
    entry(FOLDER, template`${variable(PATH)}index.php`),
    entry('default', template`${variable(PATH)}${INDEX_SCRIPT}`),
  ]),
])
const NAMED_PATH_INFO = variable('rn_php_rest', [
  map(variable(PATH), 'rn_php_rest', [VOLATILE, entry(`~${SCRIPT_AND_PATH_INFO}`, '$2')]),
])
/** Empty if no file with that path may be served. */
const FILE = variable('rn_php_file', [
  map(variable(PATH), 'rn_php_file', [
    VOLATILE,
    entry(`~${HIDDEN_NAME}`, ''),
    entry(`~*${SCRIPT_PATH}`, ''),
    entry('default', variable(PATH)),
  ]),
])
const INDEX_PAGE = variable('rn_php_index', [
  map(FILE, 'rn_php_index', [
    VOLATILE,
    entry('', ''),
    entry('default', template`${FILE}/index.html`),
  ]),
])

/** Unlike `return`, it responds after the access was checked, so that strangers do not learn which files exist. */
const NOT_FOUND = [directive('root', '/dev/null'), directive('break')]

/** They come before the directives of the pool, and end the rewrite phase unless a script gets the request. */
export function phpDirectives(location: ResolvedLocation, scope: SiteScope): Statements {
  const { phpRoot } = location
  const base = fileBaseOf(location)
  return [
    ...rootDirectives(location),
    ifBlock(['!-d', '$document_root'], NOT_FOUND),
    ...pathIn(base),
    ...findScript(location, scope),
    ...findFile(base),
    ifBlock([variable(PATH), '~*', verbatim(REFUSED_PATH)], NOT_FOUND),
    ifBlock([variable(PATH)], frontController(location)),
    // After a link such as `current` was switched, PHP's caches would still have the old release.
    ...when(phpRoot === undefined, set(REAL_ROOT, '$realpath_root')),
  ]
}

/** After the directives of the pool. Outside an `if`, `fastcgi_pass` would get the requests for files too. */
export function phpPass(location: ResolvedLocation, pass: Statements): Statements {
  const query = frontControllerOf(location)?.query
  const regex = location.pattern === undefined ? '^' : regexOf(location)
  // The schema allows `$` only before the digit of a capture. nginx escapes those, and adds the visitor's query.
  const addQuery = directive('rewrite', verbatim(regex), verbatim(`$uri?${query}`), 'break')
  return [
    ...when(query, ifBlock([variable(PATH)], [addQuery, ...pass])),
    ifBlock([variable(SCRIPT)], pass),
  ]
}

/** For a named location. A backend's X-Accel-Redirect can name it, and nginx would then serve the `root` of the `http` block. */
export function scriptGuard(): Statements[number] {
  return ifBlock([variable(SCRIPT), '=', ''], [directive('return', 404)])
}

function pathIn(base: string): Statements {
  if (base === '') return [set(PATH, '$uri')]
  return [
    set(PATH, '/'),
    ifBlock(['$uri', '=', text(base)], addSlash(base)),
    ifBlock(['$uri', '~', verbatim(`(?s)^${escapeRegex(base)}(/.*)`)], [set(PATH, '$1')]),
  ]
}

function findScript(location: ResolvedLocation, { locations }: SiteScope): Statements {
  const script = variable(SCRIPT)
  const none = [set(SCRIPT, '')]
  return [
    ...none,
    ifBlock([NAMED_SCRIPT, '~', verbatim(listedScripts(location))], [set(SCRIPT, NAMED_SCRIPT)]),
    ...leaveToRivals(location, locations),
    ifBlock(['!-f', inDirectory(script)], none),
    ifBlock(
      [script, '=', template`${variable(PATH)}${INDEX_SCRIPT}`],
      addSlash(fileBaseOf(location)),
    ),
    ifBlock([script], [set(PATH_INFO, NAMED_PATH_INFO), set(PATH, '')]),
  ]
}

/** As `mayRun`. */
function leaveToRivals(location: ResolvedLocation, all: readonly ResolvedLocation[]): Statements {
  const own = variable(SCRIPT_URL)
  const leave = (rival: ResolvedLocation) =>
    hasMatcher(rival)
      ? ifBlock([own, '~', verbatim(regexOf(rival))], [set(SCRIPT, '')])
      : ifBlock([own, '=', text(rival.path)], [set(SCRIPT, '')])
  const rivals = rivalsOf(location, all)
  if (rivals.length === 0) return []
  return [
    set(SCRIPT_URL, template`${fileBaseOf(location)}${variable(SCRIPT)}`),
    // No pattern matches a text without the slash. nginx has compared this path with them all.
    ifBlock([own, '=', '$uri'], [set(SCRIPT_URL, '-')]),
    ...rivals.map(leave),
  ]
}

function findFile(base: string): Statements {
  const serve = base === '' ? directive('break') : directive('rewrite', '^', FILE, 'break')
  // The page may have a path of its own.
  const toIndex = directive(
    'rewrite',
    verbatim(String.raw`/\z`),
    template`$uri${'index.html'}`,
    'last',
  )
  return [
    ifBlock(['-f', inDirectory(FILE)], [serve]),
    ifBlock(['-f', inDirectory(INDEX_PAGE)], [toIndex, ...addSlash(base)]),
  ]
}

/** Where the path is that of the folder in the directory, nginx redirects by itself, after it has checked the access. */
function addSlash(base: string): Statements {
  return [base === '' ? directive('break') : directive('rewrite', '(?s)(.*)', '$1/', 'permanent')]
}

function frontController(location: ResolvedLocation): Statements {
  const script = frontControllerOf(location)?.script
  return script === undefined ? NOT_FOUND : [set(SCRIPT, text(script)), set(PATH_INFO, '')]
}

function inDirectory(path: Value): Value {
  return template`$document_root${path}`
}
