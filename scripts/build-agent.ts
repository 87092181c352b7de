/**
 * Bundles agent/src and its libraries into agent/dist, where `tsc` puts only type declarations. Node
 * loads a few large files much faster than hundreds of small ones.
 */

import { mkdirSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { build, type Plugin } from 'esbuild'
import { ENTRY_POINTS, PACKAGE_ROOT, sourceOf } from '../agent/src/os/package-files.ts'
import { buildUi } from './build-ui.ts'
import { DRIVERS, licencesOf, packagesOfFiles } from './packaging/libraries.ts'

const DIST = join(PACKAGE_ROOT, 'agent/dist')

/** `import { z }` would keep all of zod in the bundle, with its messages in fifty languages. */
const onlyUsedPartsOfZod: Plugin = {
  name: 'only used parts of zod',
  setup: bundler =>
    bundler.onLoad({ filter: /\.ts$/ }, ({ path }) => ({
      contents: readFileSync(path, 'utf8').replace("{ z } from 'zod'", "* as z from 'zod'"),
      loader: 'ts',
    })),
}

const { outputFiles, metafile } = await build({
  absWorkingDir: PACKAGE_ROOT,
  entryPoints: ENTRY_POINTS.map(name => ({ in: sourceOf(name), out: name })),
  outdir: DIST,
  bundle: true,
  // Each module exists once, so the agent recognises the error classes that a user's state machine imports.
  splitting: true,
  chunkNames: 'chunks/[name]-[hash]',
  platform: 'node',
  target: 'node20.19',
  format: 'esm',
  external: [...DRIVERS],
  alias: {
    // Of the ES modules, only the commands that backups use are kept.
    '@aws-sdk/client-s3': '@aws-sdk/client-s3/dist-es/index.js',
  },
  inject: ['scripts/packaging/node-globals.ts'],
  preserveSymlinks: true,
  // Libraries written in CommonJS load Node's own modules with `require`.
  banner: {
    js: "const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);",
  },
  plugins: [onlyUsedPartsOfZod],
  // V8 keeps the source in memory, at two bytes a character if a comment has one that is not ASCII. Names stay, for stack traces.
  minifyWhitespace: true,
  lineLimit: 200,
  legalComments: 'none',
  metafile: true,
  write: false,
  logLevel: 'warning',
})

// One file without imports, which a browser can load as it is.
const client = await build({
  absWorkingDir: PACKAGE_ROOT,
  entryPoints: ['agent/src/client/client.ts'],
  outdir: join(DIST, 'client'),
  bundle: true,
  minify: true,
  // Node prints the whole line of an uncaught error.
  lineLimit: 200,
  platform: 'neutral',
  target: 'es2022',
  write: false,
})
const ui = await buildUi()
const files = [...outputFiles, ...client.outputFiles, ...ui.outputFiles]
const inputs = [...Object.keys(metafile.inputs), ...ui.inputs]

for (const { path, contents } of files) replaceFile(path, Buffer.from(contents))
replaceFile(join(DIST, 'LICENSES.txt'), licencesOf(packagesOfFiles(inputs)))
removeEarlierBuilds(new Set(files.map(file => file.path)))
console.log('built agent/dist')

/** An agent that starts meanwhile never reads half a file. */
function replaceFile(path: string, content: string | Buffer): void {
  const draft = `${path}.${process.pid}`
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(draft, content, { mode: `${content.slice(0, 2)}` === '#!' ? 0o755 : 0o644 })
  renameSync(draft, path)
}

function removeEarlierBuilds(current: ReadonlySet<string>): void {
  for (const name of readdirSync(DIST, { recursive: true, encoding: 'utf8' })) {
    const path = join(DIST, name)
    if (name.endsWith('.js') && !name.startsWith('examples/') && !current.has(path)) rmSync(path)
  }
}
