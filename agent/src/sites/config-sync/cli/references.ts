/** Finds the paths of this host that a directive refers to, also through variables and the imports of scripts. */

import { existsSync, statSync } from 'node:fs'
import { basename, dirname, isAbsolute, resolve } from 'node:path'
import { filesBelow } from '../../../host/file-steps.ts'
import { filesMatching, hasWildcard } from '../../../nginx/config/dump.ts'
import {
  directivesIn,
  type FileArgument,
  fileArgumentOf,
} from '../../../nginx/config/file-arguments.ts'
import { type Directive, named, unescaped } from '../../../nginx/config/syntax.ts'
import { VariableValues } from '../../../nginx/config/variable-values.ts'
import { pathsMatching } from '../../../nginx/config-files.ts'
import {
  findScripts,
  importsOf,
  type SearchPaths,
  withImports,
} from '../../../nginx/script-imports.ts'
import { isWithin } from '../../../platform/settings/installation-paths.ts'

export interface References {
  /** They exist on this host. */
  readonly paths: readonly string[]
  /** The files that those import. A gateway's lack of one only warns. */
  readonly imports?: readonly string[]
  readonly role: FileArgument['role']
  /** Whether a push is refused if a gateway lacks one of `paths`. Otherwise the push warns. */
  readonly isRequired: boolean
  /** A request chooses the file, and the configuration does not say among which. */
  readonly isUnknown?: boolean
}

interface Bases {
  readonly folder: string
  readonly prefix: string
}

/** nginx starts without these files, or it is unknown what a module does with them. */
const OPTIONAL =
  /_by_lua_file$|^perl_modules$|^(?!\w*ssl_|auth_basic_|modsecurity_)\w+_(?:file|keytab)$/

export class ReferenceFinder {
  readonly #bases: Bases
  readonly #variables: VariableValues
  readonly #search: SearchPaths

  /** @param main the whole configuration, with the included files in place */
  constructor(main: readonly Directive[], bases: Bases) {
    const all = directivesIn(main)
    this.#bases = bases
    this.#variables = new VariableValues(main)
    this.#search = {
      folder: bases.folder,
      njs: named(all, 'js_path').map(({ args }) => resolve(bases.folder, unescaped(args[0] ?? ''))),
      lua: named(all, 'lua_package_path').flatMap(line => this.#luaTemplates(line)),
    }
  }

  referencesOf(directive: Directive): References | null {
    const argument = fileArgumentOf(directive)
    if (argument !== null) return this.#ofArgument(directive, argument)
    const { name, args, file, lua } = directive
    if (/^lua_package_c?path$/.test(name))
      return { paths: this.#luaModules(directive), role: 'reads', isRequired: false }

    const code = lua ?? (name.endsWith('_by_lua') ? args.map(unescaped).join('\n') : null)
    if (code !== null) {
      const modules = importsOf('lua', code, file, this.#search)
      return { paths: withImports('lua', modules, this.#search), role: 'reads', isRequired: false }
    }
    const socket = /^(?:\w+:\/\/)?unix:(\/[^:$]+)(?::|$)/.exec(unescaped(args[0] ?? ''))?.[1]
    if (socket === undefined || name === 'listen') return null
    return { paths: [socket].filter(existsSync), role: 'uses', isRequired: true }
  }

  #ofArgument({ name, args }: Directive, argument: FileArgument): References {
    const { index, base, role, language } = argument
    const word = unescaped(args[index] ?? '')
    const isFixed = !word.includes('$')
    const directory = this.#bases[base]
    if (role !== 'reads') {
      const path = resolve(directory, word.replace(/\$.*/s, '*'))
      const needed = isFixed && role !== 'creates' ? path : dirname(path)
      const paths = word.startsWith('$') ? [] : [needed].filter(existsSync)
      return { paths, role, isRequired: isFixed && isAbsolute(word) && !OPTIONAL.test(name) }
    }

    const fixed = () =>
      language === 'njs' ? findScripts(word, this.#search) : this.#filesAt(resolve(directory, word))
    const files = isFixed ? fixed() : this.#chosenByVariables(word, directory)
    const paths = [...new Set(files)]
    return {
      paths,
      imports: language ? withImports(language, paths, this.#search).slice(paths.length) : [],
      role,
      isRequired: isFixed && !OPTIONAL.test(name),
      isUnknown: !isFixed && files.length === 0,
    }
  }

  #chosenByVariables(word: string, directory: string): string[] {
    return this.#variables
      .patternsOf(word)
      .filter(pattern => /[^*/]/.test(pattern))
      .flatMap(pattern => pathsMatching(resolve(directory, pattern)))
      .filter(path => statSync(path).isFile())
  }

  /** A directory in nginx's folder stands for its files. */
  #filesAt(path: string): string[] {
    if (!existsSync(path)) return []
    const isOwnFolder = statSync(path).isDirectory() && isWithin(path, this.#bases.folder)
    return isOwnFolder ? filesBelow(path) : [path]
  }

  #luaTemplates({ args: [templates = ''] }: Directive): string[] {
    const { prefix } = this.#bases
    return unescaped(templates)
      .split(';')
      .filter(template => template.includes('?'))
      .map(template => template.replace(/\$\{?prefix\}?/g, () => `${prefix}/`))
      .map(template => resolve(prefix, template))
  }

  /** All modules in nginx's folder, because Lua code may compute the name that it requires. */
  #luaModules(directive: Directive): string[] {
    return this.#luaTemplates(directive).flatMap(template => {
      const directory = dirname(template.replace(/\?.*/s, '*'))
      if (hasWildcard(directory) || !isWithin(directory, this.#bases.folder)) return []
      const pattern = basename(template).replaceAll('?', '*')
      return filesBelow(directory).filter(path => filesMatching([basename(path)], pattern).length)
    })
  }
}
