/**
 * Bundles the scripts in `njs/src` for nginx: once for the classic njs engine, once for QuickJS
 * (njs 1.0.1 or later).
 */

import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type BuildOptions, build, type Plugin } from 'esbuild'
import { RULE_KINDS } from '../agent/src/main/rule-kinds.ts'
import { RULE_STEPS_FILE } from '../agent/src/shared/nginx/render/rule-steps.ts'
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

const FOR_MOST_REQUESTS = { ask: 'rules/ask', limit: 'limits/only-limit' }
const FOR_SITES = {
  steps: 'rules/rules',
  variables: 'rules/variables',
  pools: 'pools/pools',
  patterns: 'rules/patterns',
}
const FOR_SERVERS = { tls: 'certificates/certificates', traffic: 'traffic/traffic' }
const FOR_WRITES = { gateway: 'gateway', wrote: 'edge-reads/edge-wrote' }
const FOR_AGENT = {
  rules: 'rules/rules-fill',
  counts: 'limits/rules-counts',
  certificates: 'certificates/certificates-fill',
}

/** Scripts that have others as their parts. */
const wholes: Readonly<Record<string, Parts>> = {
  // Generated files may name only what site.js has under the same path.
  all: {
    ...FOR_MOST_REQUESTS,
    more: {
      ...FOR_SITES,
      edge: 'edge-reads/edge',
      rare: {
        ...FOR_SERVERS,
        ...FOR_WRITES,
        ...FOR_AGENT,
        fill: 'edge-reads/edge-fill',
        access: 'pools/access',
      },
    },
  },
  // For configurations that 1.2.0 has rendered. Generated files name `rare.tls`.
  site: {
    ...FOR_MOST_REQUESTS,
    more: { ...FOR_SITES, ...FOR_SERVERS, rare: { tls: FOR_SERVERS.tls } },
  },
  agent: FOR_AGENT,
  store: { ...FOR_WRITES, edge: 'edge-reads/edge' },
}

/** A copy in each part that matches patterns would add a tenth to the memory of the whole script. */
const SHARED = [sharedPart('njs/src/rules/patterns.ts', 'more', 'patterns')]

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
    /^(?:rules|all|site|agent)/.test(script) ? targets.njs : options
  for (const source of sources) {
    write(
      `${engine}/${basename(source)}`,
      await bundle(source, targetOf(basename(source)), { others: IN_FORMER_RULES }),
    )
  }
  for (const [script, parts] of Object.entries(wholes)) {
    write(`${engine}/${script}`, scriptOfParts(await bundleParts(parts, targetOf(script))))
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

async function bundleParts(sources: Parts, target: BuildOptions): Promise<Parts> {
  const parts = Object.entries(sources).map(async ([name, source]) => [
    name,
    await (typeof source === 'string'
      ? bundle(source, target, { plugins: SHARED })
      : bundleParts(source, target)),
  ])
  return Object.fromEntries(await Promise.all(parts))
}

async function bundle(
  source: string,
  target: BuildOptions,
  { others = [], plugins = [] }: { others?: readonly string[]; plugins?: readonly Plugin[] },
): Promise<string> {
  const entry = join(root, `njs/src/${source}.ts`)
  const input =
    source === 'rules/rules'
      ? { stdin: { contents: rulesEntry(steps, others), resolveDir: dirname(entry) } }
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
