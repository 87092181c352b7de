/**
 * The classic njs engine runs a script's top level for each request, and creates all its functions anew: 60 of them cost
 * about 5 µs. And each `js_import` costs nginx a virtual machine of 50 times the size of its scripts. So nginx imports few
 * scripts, whose parts run only when a request needs them.
 */
import { readFile } from 'node:fs/promises'
import { type Plugin, transform } from 'esbuild'

const DEFAULT_EXPORT = /export default (\w+);\n$/

export type Parts = readonly (readonly [name: string, bundle: string])[]

/** An object that has each bundle's export as a property. */
function objectOf(parts: Parts, others = ''): string {
  const getters = parts.map(
    ([name, text]) =>
      `get ${name}() { return ${name}Part || (${name}Part = (function () {\n${text.replace(DEFAULT_EXPORT, 'return $1;')}})()); }`,
  )
  return `{\n${[...getters, others].join(',\n')}\n}`
}

/**
 * A script of parts, for `js_set $x script.part.function`.
 * @param rare are below `script.more`, so that a request which needs none of them pays for one getter only
 */
export function scriptOfParts(parts: Parts, rare: Parts): string {
  const variables = [...parts, ...rare].map(([name]) => `${name}Part`).join(', ')
  const more = `get more() { return more || (more = ${objectOf(rare)}); }`
  return `var more, ${variables};\nexport default ${objectOf(parts, rare.length > 0 ? more : '')};\n`
}

/** Moves each file of a folder `handlers` into a function that runs at the first call of its default export. */
export const LAZY_HANDLERS: Plugin = {
  name: 'lazy handlers',
  setup: on =>
    on.onLoad({ filter: /src\/[\w-]+\/handlers\// }, async ({ path }) => {
      const { code } = await transform(await readFile(path, 'utf8'), { loader: 'ts' })
      const imports = /^import [^;]*;\n/gm
      const body = code.replace(imports, '').replace(/^export default /m, 'const main = ')
      if (/^export /m.test(body)) throw new Error('a handler may have only a default export')
      const contents = `${code.match(imports)?.join('') ?? ''}
        var handler;
        export default function (first, second, third, fourth) {
          if (handler === undefined) handler = (function () { ${body}; return main })();
          return handler(first, second, third, fourth);
        }`
      return { contents }
    }),
}
