/**
 * Bundles the scripts in `njs/src` for nginx: once for the classic njs engine, once for QuickJS
 * (njs 1.0.1 or later).
 */

import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type BuildOptions, build } from 'esbuild'
import { RULE_KINDS } from '../agent/src/main/rule-kinds.ts'
import { RULE_STEPS_FILE } from '../agent/src/nginx/render/rule-steps.ts'
import { LAZY_HANDLERS, scriptOfParts } from './lib/lazy-scripts.ts'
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
  // For configurations that 1.1.0 has rendered.
  'certificates/certificates',
  'rules/rules',
  'pools/rules-tunnels',
  'rules/rules-fill',
  'limits/rules-counts',
]

/** Scripts that have others as their parts: `site` at http level, `agent` on the fill socket, `store` in a server with the store's routes. */
const wholes: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  site: {
    ask: 'rules/ask',
    limit: 'limits/only-limit',
    steps: 'rules/rules',
    variables: 'rules/variables',
    pools: 'pools/pools',
    tls: 'certificates/certificates',
    traffic: 'traffic/traffic',
  },
  agent: {
    rules: 'rules/rules-fill',
    counts: 'limits/rules-counts',
    certificates: 'certificates/certificates-fill',
  },
  store: { gateway: 'gateway', edge: 'edge-reads/edge', wrote: 'edge-reads/edge-wrote' },
}

/** Most requests that run njs need only the other parts of `site`. */
const RARE_PARTS = ['steps', 'variables', 'pools', 'tls', 'traffic']

/** The rules.js of 1.1.0 has these functions too. */
const IN_FORMER_RULES = ['rules/variables', 'pools/pools']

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
  // The rules run on the engine of the operator's server, whichever that is.
  const targetOf = (script: string) =>
    /^(?:rules|site|agent)/.test(script) ? targets.njs : options
  for (const source of sources) {
    write(
      `${engine}/${basename(source)}`,
      await bundle(source, targetOf(basename(source)), IN_FORMER_RULES),
    )
  }
  for (const [script, parts] of Object.entries(wholes)) {
    const bundles = Object.entries(parts).map(
      async ([name, source]) => [name, await bundle(source, targetOf(script))] as const,
    )
    const all = await Promise.all(bundles)
    const ofKind = (isRare: boolean) => all.filter(([name]) => RARE_PARTS.includes(name) === isRare)
    write(`${engine}/${script}`, scriptOfParts(ofKind(false), ofKind(true)))
  }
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

async function bundle(
  source: string,
  target: BuildOptions,
  others: readonly string[] = [],
): Promise<string> {
  const entry = join(root, `njs/src/${source}.ts`)
  const input =
    source === 'rules/rules'
      ? { stdin: { contents: rulesEntry(steps, others), resolveDir: dirname(entry) } }
      : { entryPoints: [entry] }
  const { outputFiles } = await build({ ...common, ...target, ...input, plugins: [LAZY_HANDLERS] })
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
