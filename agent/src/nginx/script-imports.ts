/** Follows the files that scripts, stylesheets and rule sets name. A name that a script computes is not found. */

import { statSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { readOrEmpty } from '../lib/os/quiet-reads.ts'
import { parsedOrNull } from '../lib/pure/parsed-or-null.ts'
import type { Language } from './config/file-arguments.ts'
import { pathsMatching } from './config-files.ts'

/** Where nginx looks for imported files. */
export interface SearchPaths {
  /** of nginx's main file */
  readonly folder: string
  /** the absolute values of `js_path` */
  readonly njs: readonly string[]
  /** the absolute templates of `lua_package_path`, with `?` for the module */
  readonly lua: readonly string[]
}

/** Each matches the name of a file or module. */
export const IMPORTS: Readonly<Record<Language, RegExp>> = {
  njs: /(?<=['"])(?<=\b(?:from|import\s*\(?|readFile(?:Sync)?\s*\()\s*['"])[^'"\n]+/g,
  lua: /(?<=['"[])(?<=\b(?:require|dofile|loadfile)\s*[(,]?\s*(?:['"]|\[\[))[^'"\]\n]+/g,
  xslt: /(?<=['"])(?<=<xsl:(?:import|include)\s+href\s*=\s*['"])[^'"\n]+/g,
  modsecurity:
    /(?<=[ \t"])(?<=^[ \t]*(?:(?:Include|SecUnicodeMapFile)[ \t]+"?|[^#\n]*@(?:\w+FromFile|pmf|ipMatchF)[ \t]+))[^\s"]+/gim,
}

/** The files that njs may load for a name. It prefers the importing script's directory, and then nginx's folder. */
export function findScripts(name: string, paths: SearchPaths, importer?: string): string[] {
  const first = [importer ? dirname(importer) : paths.folder, paths.folder]
    .map(folder => resolve(folder, name))
    .find(isFile)
  // Each block may have a `js_path` of its own.
  return first ? [first] : paths.njs.map(folder => resolve(folder, name)).filter(isFile)
}

/** The existing files that a text in this language names. @param file where the text is */
export function importsOf(
  language: Language,
  text: string,
  file: string,
  paths: SearchPaths,
): string[] {
  return (text.match(IMPORTS[language]) ?? []).flatMap(name => {
    if (language === 'njs') return findScripts(name, paths, file)
    if (language !== 'lua') return pathsMatching(resolve(dirname(file), name)).filter(isFile)
    const module = name.replaceAll('.', '/')
    const files = name.startsWith('/')
      ? [name]
      : paths.lua.map(each => each.replaceAll('?', module))
    return files.filter(isFile)
  })
}

/** The files and all that they import, directly or not. */
export function withImports(
  language: Language,
  files: readonly string[],
  paths: SearchPaths,
): string[] {
  const found = new Set(files)
  for (const file of found) {
    const text = readOrEmpty(file)
    for (const imported of importsOf(language, text, file, paths)) found.add(imported)
  }
  return [...found]
}

function isFile(path: string): boolean {
  return parsedOrNull(() => statSync(path).isFile()) ?? false
}
