/** Bundles the web page, agent/ui, into the files that agents serve. `build-agent.ts` writes them. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { build, type OutputFile, type Plugin } from 'esbuild'
import { PACKAGE_ROOT } from '../agent/src/lib/os/package-files.ts'
import { licencesOf, packagesOfFiles } from './packaging/libraries.ts'

const FOLDER = join(PACKAGE_ROOT, 'agent/dist/ui')
const NOTICE = '/*! Licences of the libraries and the font: licences.txt */'
const HELP = /^ +(help|description):\s+(?:'[^'\n]*'|"[^"\n]*"),$/gm

/** The page shares the table of site options with the command line, but never shows their help or description. */
const withoutHelp: Plugin = {
  name: 'without help',
  setup: bundler =>
    bundler.onLoad({ filter: /\/model\/sites\/options\/[\w-]+\.ts$/ }, ({ path }) => ({
      contents: readFileSync(path, 'utf8').replace(HELP, "$1: '',"),
      loader: 'ts',
    })),
}

export interface BuiltUi {
  readonly outputFiles: readonly Pick<OutputFile, 'path' | 'contents'>[]
  /** relative to the checkout */
  readonly inputs: readonly string[]
}

export async function buildUi(): Promise<BuiltUi> {
  const { outputFiles, metafile } = await build({
    absWorkingDir: PACKAGE_ROOT,
    entryPoints: ['app.tsx', 'index.html', 'icon.svg'].map(name => `agent/ui/${name}`),
    outdir: FOLDER,
    loader: { '.html': 'copy', '.svg': 'copy', '.woff2': 'file' },
    assetNames: 'font',
    // The page imports one file on demand. A second one would need a name here, and in ui-files.ts.
    splitting: true,
    chunkNames: 'charts',
    bundle: true,
    minify: true,
    format: 'esm',
    target: ['chrome123', 'firefox124', 'safari17.5'],
    preserveSymlinks: true,
    legalComments: 'none',
    banner: { js: NOTICE, css: NOTICE },
    plugins: [withoutHelp],
    metafile: true,
    write: false,
    logLevel: 'warning',
  })
  const inputs = Object.keys(metafile.inputs)
  if (inputs.some(path => path.includes('node_modules/zod/')))
    throw new Error('the page must not load zod: import only types from the files that use it')
  const contents = Buffer.from(licencesOf(packagesOfFiles(inputs)))
  return { outputFiles: [...outputFiles, { path: join(FOLDER, 'licences.txt'), contents }], inputs }
}
