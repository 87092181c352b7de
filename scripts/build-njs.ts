/**
 * Bundles the scripts in `njs/src` for nginx: once for the classic njs engine, once for QuickJS
 * (njs 1.0.1 or later).
 */

import { mkdirSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type BuildOptions, build, type Plugin } from 'esbuild'
import { RULE_KINDS } from '../agent/src/main/rule-kinds.ts'
import { RULE_STEPS_FILE } from '../agent/src/nginx/render/rule-steps.ts'
import { LAZY_HANDLERS, type Parts, scriptOfParts, sharedPart } from './lib/lazy-scripts.ts'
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
  'memory-reads/edge',
  'memory-reads/edge-fill',
  'memory-reads/edge-wrote',
  'memory-reads/raft-kv',
]

/** The parts of `all.js`. Generations on disk name its functions by these paths. */
const ALL: Parts = {
  ask: 'rules/ask',
  limit: 'limits/only-limit',
  more: {
    steps: 'rules/rules',
    variables: 'rules/variables',
    pools: 'pools/pools',
    patterns: 'rules/patterns',
    edge: 'memory-reads/edge',
    rare: {
      tls: 'certificates/certificates',
      traffic: 'traffic/traffic',
      gateway: 'gateway',
      wrote: 'memory-reads/edge-wrote',
      rules: 'rules/rules-fill',
      counts: 'limits/rules-counts',
      certificates: 'certificates/certificates-fill',
      fill: 'memory-reads/edge-fill',
      access: 'pools/access',
    },
  },
}

/** A copy in each part that matches patterns would add a tenth to the memory of the whole script. */
const SHARED = [sharedPart('njs/src/rules/patterns.ts', 'more', 'patterns')]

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

// The rules run on the engine of the operator's server, whichever that is.
const all = scriptOfParts(await bundleParts(ALL, targets.njs))

for (const [engine, options] of Object.entries(targets)) {
  mkdirSync(join(root, 'build', engine), { recursive: true })
  for (const source of sources)
    write(`${engine}/${basename(source)}`, await bundle(source, options))
  write(`${engine}/all`, all)
  // Packages take the whole folder, so it must keep no script of an earlier build.
  const built = ['all', ...sources].map(source => `${basename(source)}.js`)
  for (const name of readdirSync(join(root, 'build', engine)))
    if (name.endsWith('.js') && !built.includes(name)) rmSync(join(root, 'build', engine, name))
}

// A renderer that runs meanwhile never reads half a file.
const draft = join(root, `build/rule-steps.${process.pid}`)
writeFileSync(draft, `${JSON.stringify(steps)}\n`)
renameSync(draft, RULE_STEPS_FILE)

function write(name: string, text: string): void {
  // Code that ends up inside a function cannot import a module of njs itself.
  const imports = Object.entries({ njsCrypto: 'crypto', njsFs: 'fs' })
    .map(([variable, from]) =>
      text.includes(variable) ? `import ${variable} from '${from}';\n` : '',
    )
    .join('')
  writeFileSync(join(root, `build/${name}.js`), imports + text)
  console.log(`built build/${name}.js`)
}

async function bundleParts(sources: Parts, target: BuildOptions): Promise<Parts> {
  const parts = Object.entries(sources).map(async ([name, source]) => [
    name,
    await (typeof source === 'string'
      ? bundle(source, target, SHARED)
      : bundleParts(source, target)),
  ])
  return Object.fromEntries(await Promise.all(parts))
}

async function bundle(
  source: string,
  target: BuildOptions,
  plugins: readonly Plugin[] = [],
): Promise<string> {
  const entry = join(root, `njs/src/${source}.ts`)
  const input =
    source === 'rules/rules'
      ? { stdin: { contents: rulesEntry(steps), resolveDir: dirname(entry) } }
      : { entryPoints: [entry] }
  const { outputFiles } = await build({
    ...common,
    ...target,
    ...input,
    plugins: [...plugins, LAZY_HANDLERS],
  })
  return withDefaultExport(outputFiles?.[0]?.text ?? '')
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
