/**
 * Finds the places in the operator's configuration that need files of ours. `nginx -t` cannot: it passes while the
 * files exist, and a package manager deletes them only after it has asked us.
 */

import { existsSync, realpathSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { flatten, parseDirectives } from '../lib/nginx-syntax.ts'
import { bytesAsText, isFile } from './file-steps.ts'
import { isWithin } from './places.ts'
import { withoutInclude } from './site.ts'

/** Directives whose file nginx opens when it starts. */
const OPENS_FILE =
  /^(?:include|js_import|js_preload_object|load_module|(?:access|error)_log|\w+_(?:certificate|certificate_key|crl))$/
const JS_IMPORT = /^[ \t]*import\b[^'"]*['"]([^'"]+)['"]/gm

export interface Configuration {
  /** directory of nginx.conf */
  readonly folder: string
  /** all files that nginx reads */
  readonly files: readonly string[]
}

/**
 * @param doomed files and directories that are about to be deleted
 * @returns one line for each place that needs one of them
 */
export function dependentsOf(
  { folder, files }: Configuration,
  doomed: readonly string[],
): string[] {
  const isNamed = (path: string) => doomed.some(each => isWithin(path, each))
  const isDoomed = (path: string) =>
    isNamed(path) || (existsSync(path) && isNamed(realpathSync(path)))
  const links = files.filter(file => !isNamed(file) && isDoomed(file))
  const directives = files
    .filter(file => !isDoomed(file))
    .flatMap(file => {
      const text = bytesAsText(file)
      return flatten(parseDirectives(withoutInclude(text))).map(directive => ({
        ...directive,
        file,
      }))
    })
  const scriptFolders = [
    folder,
    ...directives
      .filter(({ name }) => name === 'js_path')
      .map(({ args }) => resolve(folder, args[0] ?? '')),
  ]
  const needs = directives
    .filter(({ name }) => OPENS_FILE.test(name))
    .flatMap(({ name, args, file }) => {
      const paths = name.startsWith('js_')
        ? [...scriptsOf(args.at(-1) ?? '', scriptFolders)]
        : [resolve(folder, args[0] ?? '')]
      const needed = paths.find(isDoomed)
      return needed === undefined ? [] : [`${file}: "${name} ${args.join(' ')}" needs ${needed}`]
    })
  return [...links.map(file => `${file} is a link to ${realpathSync(file)}`), ...needs]
}

/** A script and all that it imports, directly or not. */
function scriptsOf(
  name: string,
  folders: readonly string[],
  found = new Set<string>(),
): Set<string> {
  const file = folders.map(folder => resolve(folder, name)).find(isFile)
  if (file === undefined || found.has(file)) return found
  found.add(file)
  for (const [, imported = ''] of bytesAsText(file).matchAll(JS_IMPORT))
    scriptsOf(imported, [dirname(file), ...folders], found)
  return found
}
