/**
 * Bundles the scripts in `njs/src` for nginx: once for the classic njs engine, once for QuickJS
 * (njs 1.0.1 or later).
 */

import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type BuildOptions, build, type Plugin } from 'esbuild'
import { RULE_KINDS } from '../agent/src/main/rule-kinds.ts'
import { RULE_STEPS_FILE } from '../agent/src/nginx/render/rule-steps.ts'
import { bulkKindsOf, rulesEntry, stepsOf } from './lib/rule-script.ts'

const root = fileURLToPath(new URL('..', import.meta.url))

const steps = stepsOf(RULE_KINDS)

const common: BuildOptions = {
  absWorkingDir: root,
  bundle: true,
  write: false,
  format: 'esm',
  logLevel: 'warning',
  define: { BULK_KINDS: JSON.stringify(bulkKindsOf(RULE_KINDS)) },
}

/** Sources below `njs/src`. nginx's configuration names each bundle by the last part, so that never changes. */
const sources = [
  'gateway',
  'certificates/certificates-fill',
  'edge-reads/edge',
  'edge-reads/edge-fill',
  'edge-reads/edge-wrote',
  'edge-reads/raft-kv',
  'site',
  // For configurations that 1.1.0 has rendered.
  'certificates/certificates',
  'rules/rules',
  'pools/rules-tunnels',
  'rules/rules-fill',
  'limits/rules-counts',
]

const targets: Record<'njs' | 'qjs', BuildOptions> = {
  // The classic engine supports ES5 and a few later features. esbuild converts the syntax that it
  // can, and reports an error for the rest.
  njs: {
    target: 'es5',
    supported: {
      arrow: true,
      'const-and-let': true,
      'template-literal': true,
      'async-await': true,
      'object-extensions': true,
      'rest-argument': true,
    },
  },
  qjs: { target: 'es2023' },
}

for (const [engine, options] of Object.entries(targets)) {
  mkdirSync(join(root, 'build', engine), { recursive: true })
  for (const source of sources) {
    const script = basename(source)
    const file = `build/${engine}/${script}.js`
    // The rules run on the engine of the operator's server, whichever that is.
    const target = /^(?:rules|site)/.test(script) ? targets.njs : options
    const text = await bundle(join(root, `njs/src/${source}.ts`), target, true)
    // A handler ends up inside a function, so it cannot import a module of njs itself.
    const imports = Object.entries({ njsCrypto: 'crypto', njsFs: 'fs' })
      .map(([name, module]) => (text.includes(name) ? `import ${name} from '${module}';\n` : ''))
      .join('')
    writeFileSync(join(root, file), imports + text)
    console.log(`built ${file}`)
  }
}

// A renderer that runs meanwhile never reads half a file.
const draft = join(root, `build/rule-steps.${process.pid}`)
writeFileSync(draft, `${JSON.stringify(steps)}\n`)
renameSync(draft, RULE_STEPS_FILE)

async function bundle(entry: string, target: BuildOptions, isWhole = false): Promise<string> {
  const plugins = [lazyHandlers(entry, target)]
  const input = entry.endsWith('/rules/rules.ts')
    ? { stdin: { contents: rulesEntry(steps, isWhole), resolveDir: dirname(entry) } }
    : { entryPoints: [entry] }
  const { outputFiles } = await build({ ...common, ...target, ...input, plugins })
  return withDefaultExport(outputFiles?.[0]?.text ?? '')
}

/**
 * Moves rules.ts and each file of a folder `handlers`, with all that it imports, into a function that runs at its first call. The classic
 * engine creates every top-level function of a script anew for each request: 60 of them cost about 5 µs.
 */
function lazyHandlers(entry: string, target: BuildOptions): Plugin {
  const load = async ({ path }: { readonly path: string }) => {
    if (path === entry) return undefined
    const body = (await bundle(path, target)).replace(/export default (\w+);\n$/, 'return $1;')
    const contents = `var handler;
      export default function (first, second, third) {
        if (handler === undefined) handler = (function () { ${body} })();
        return handler(first, second, third);
      }`
    return { contents }
  }
  return {
    name: 'lazy handlers',
    setup: on => on.onLoad({ filter: /src\/(?:[\w-]+\/handlers\/|rules\/rules\.ts$)/ }, load),
  }
}

/**
 * njs 0.7 does not support the form of export that esbuild writes.
 * @throws Error if esbuild writes another form
 */
function withDefaultExport(text: string): string {
  const plain = text.replace(/export \{\s*(\w+) as default\s*\};\s*$/, 'export default $1;\n')
  if (plain === text)
    throw new Error(`the bundle does not end with a default export:\n${text.slice(-200)}`)
  return plain
}
