/**
 * Renders the simple cases of the option `directory`, with nginx's `root`, `alias` and `try_files`.
 * "Hidden" files are not served: dotfiles (`HIDDEN_NAME`), and the sources of scripts, unless the
 * site has the option `serveScripts`. file-lookup.ts has the cases that need further lookups.
 *
 * A location's `base` is the prefix of the URL that is not part of the path on disk. With the base
 * `/docs` and the directory `/srv/manual`, the URL `/docs/a.html` is the file `/srv/manual/a.html`.
 */
import { posix } from 'node:path'
import {
  comment,
  directive,
  ifBlock,
  type Statements,
  when,
} from '../../compiler/output/directives.ts'
import { template, text, verbatim } from '../../compiler/output/values.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import {
  fallbackOf,
  HIDDEN_NAME,
  hiddenScriptsOf,
  isHiddenName,
  isHiddenScript,
} from '../../model/sites/scripts.ts'
import { escapeForUrl } from './escapes.ts'

const NOT_FOUND = directive('return', 404)

/**
 * Returns the lines that serve one location block. `/docs` without its slash redirects to `/docs/`.
 * @param isFolder true if the block matches a prefix that ends with a slash
 */
export function directoryDirectives(location: ResolvedLocation, isFolder: boolean): Statements {
  const { base, path, exact } = location
  if (exact) return oneFile(location)
  if (isFolder || base === '') return wholeFolder(location)
  return [directive('return', 301, template`${escapeForUrl(path)}/$is_args$args`)]
}

/**
 * Serves an exact path. nginx tries the file itself, then its name with each of `extensions`, and
 * then the file that the option `fallback` names.
 */
function oneFile(location: ResolvedLocation): Statements {
  const { base, path, extensions = [] } = location
  const name = base === '' ? path : path.slice(path.lastIndexOf('/'))
  if (isHiddenName(name) || isHiddenScript(name, location)) return [NOT_FOUND]

  const names = name.endsWith('/')
    ? [`${name}index.html`]
    : [name, ...extensions.map(extension => `${name}.${extension}`)]
  const files = [...names, ...fallbacksOf(location)]
  return [...rootDirectives(location), directive('try_files', ...files.map(text), '=404')]
}

/** Returns the `root` line, and the settings for links and precompressed files. */
export function rootDirectives(location: ResolvedLocation): Statements {
  const { directory = '', precompressed, compress } = location
  return [
    directive('root', text(posix.join(directory, '/'))),
    ...linkGuard(location),
    ...when(precompressed, directive('gzip_static', 'on')),
    ...when(precompressed && compress === false, directive('gzip_vary', 'on')),
  ]
}

/** Serves all files below a prefix. */
function wholeFolder(location: ResolvedLocation): Statements {
  const { directory = '', base, listing } = location
  const fallbacks = fallbacksOf(location)
  const scripts = hiddenScriptsOf(location)
  return [
    ifBlock(['$uri', '~', verbatim(HIDDEN_NAME)], [NOT_FOUND]),
    // A request for a script is rewritten to the same path with a final slash, which matches no
    // file. Returning 404 instead would be wrong in two cases: the name may belong to a folder, or
    // the location may have a fallback for missing files.
    ...when(
      scripts.length > 0,
      comment('Hides scripts: with a final slash, a name matches no file.'),
    ),
    ...scripts.map(regex => directive('rewrite', verbatim(`(?is)${regex}`), '$uri/', 'last')),
    directive(base === '' ? 'root' : 'alias', text(posix.join(directory, '/'))),
    ...linkGuard(location),
    directive('index', 'index.html', ...(listing ? [] : fallbacks.map(file => text(base + file)))),
    ...when(listing, directive('autoindex', 'on')),
    ...when(
      fallbacks.length > 0,
      directive('try_files', '$uri', '$uri/', ...fallbacks.map(text), '=404'),
    ),
  ]
}

/**
 * Returns the line that keeps nginx from following a symbolic link to a file of another owner. An
 * uploaded link could otherwise expose files outside the directory. `followLinks` turns this off.
 */
function linkGuard({ followLinks }: ResolvedLocation): Statements {
  return when(!followLinks, directive('disable_symlinks', 'if_not_owner', 'from=$document_root'))
}

/** Returns the fallback as a list of at most one file. */
function fallbacksOf(location: ResolvedLocation): string[] {
  const fallback = fallbackOf(location)
  return fallback === undefined ? [] : [fallback]
}
