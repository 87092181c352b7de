/**
 * The classic njs engine runs a script's top level for each request, and creates all its functions anew: 60 of them cost
 * about 5 µs. And each block with a `js_import` costs nginx a virtual machine of 45 times the size of its scripts, inherited
 * ones included. So nginx imports one script, whose parts run only when a request needs them.
 */
import { readFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { type Plugin, transform } from 'esbuild'

const DEFAULT_EXPORT = /export default (\w+);\n$/

/** Name → a bundle, or a group of parts. Each part costs all requests that enter its group, so rare ones belong in a subgroup. */
export interface Parts {
  readonly [name: string]: string | Parts
}

/** A script for `js_set $x script.group.part.function`. No part may have the name of its group. */
export function scriptOfParts(parts: Parts): string {
  return `${variablesOf(parts)}\nexport default ${objectOf(parts)};\n`
}

/** They keep the parts that have run. */
function variablesOf(parts: Parts): string {
  const names = Object.keys(parts).map(name => `${name}Part`)
  return `var ${names.join(', ')};`
}

/** An object that has each bundle's export as a property. */
function objectOf(parts: Parts): string {
  const getters = Object.entries(parts).map(([name, part]) => {
    const once = (value: string) => `return ${name}Part || (${name}Part = ${value});`
    const body =
      typeof part === 'string'
        ? once(`(function () {\n${part.replace(DEFAULT_EXPORT, 'return $1;')}})()`)
        : `${variablesOf(part)} ${once(objectOf(part))}`
    return `get ${name}() { ${body} }`
  })
  return `{\n${getters.join(',\n')}\n}`
}

/**
 * Makes other parts call a part, where they would otherwise get a copy of its file.
 * @param file its default export is a function
 * @param group of the script's top level
 */
export function sharedPart(file: string, group: string, name: string): Plugin {
  const call = `(first, second, third) => ${group}Part.${name}(first, second, third)`
  return {
    name: `shared part ${name}`,
    setup: on => {
      on.onResolve({ filter: /^\./ }, ({ path, resolveDir }) =>
        join(resolveDir, path).endsWith(`/${file}`) ? { path: name, namespace: name } : null,
      )
      on.onLoad({ filter: /./, namespace: name }, () => ({ contents: `export default ${call}` }))
    },
  }
}

/**
 * Moves each file of a folder `handlers` into a function that runs at the first call of its default export. Even that function
 * costs each request 1,000 instructions, so a file with `.inner` in its name is copied into the handlers that import it.
 */
export const LAZY_HANDLERS: Plugin = {
  name: 'lazy handlers',
  setup: on =>
    on.onLoad({ filter: /src\/[\w-]+\/handlers\// }, async ({ path }) => {
      const imports = new Set<string>()
      const lazy = await lazyFunction(path, imports)
      return {
        contents: `${[...imports].join('\n')}\nvar handler;\nexport default ${lazy('handler')}`,
      }
    }),
}

/**
 * @param imports gets one statement for each name that the file and its inner files import
 * @returns the text of the function, given a variable in which it may keep the handler
 */
async function lazyFunction(
  path: string,
  imports: Set<string>,
): Promise<(variable: string) => string> {
  const { code } = await transform(await readFile(path, 'utf8'), { loader: 'ts' })
  const statements = /^import ([^;]*) from "([^"]+)";\n/gm
  const body = code.replace(statements, '').replace(/^export default /m, 'const main = ')
  if (/^export /m.test(body)) throw new Error('a handler may have only a default export')
  let inner = ''
  for (const [, clause = '', from = ''] of code.matchAll(statements)) {
    if (from.endsWith('.inner.ts')) {
      const lazy = await lazyFunction(join(dirname(path), from), imports)
      inner += `var ${clause}Handler, ${clause} = ${lazy(`${clause}Handler`)};\n`
      continue
    }
    const [first = '', named = ''] = clause.split(/[{}]/)
    const names = named.match(/\w[^,]*/g)?.map(name => `{ ${name.trim()} }`) ?? []
    for (const name of [...(first.match(/[\w*][^,]*/) ?? []), ...names])
      imports.add(`import ${name} from "${from}";`)
  }
  return variable => `function (first, second, third, fourth) {
    if (${variable} === undefined) ${variable} = (function () { ${inner}${body}; return main })();
    return ${variable}(first, second, third, fourth);
  }`
}
