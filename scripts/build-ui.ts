/** Bundles the web page, agent/ui, into the five files that agents serve. `build-agent.ts` writes them. */

import { build, type OutputFile } from 'esbuild'
import { PACKAGE_ROOT } from '../agent/src/os/package-files.ts'

export interface BuiltUi {
  readonly outputFiles: readonly OutputFile[]
  /** relative to the checkout */
  readonly inputs: readonly string[]
}

export async function buildUi(): Promise<BuiltUi> {
  const { outputFiles, metafile } = await build({
    absWorkingDir: PACKAGE_ROOT,
    entryPoints: ['app.tsx', 'index.html', 'icon.svg'].map(name => `agent/ui/${name}`),
    outdir: 'agent/dist/ui',
    loader: { '.html': 'copy', '.svg': 'copy', '.woff2': 'file' },
    assetNames: 'font',
    bundle: true,
    minify: true,
    format: 'esm',
    target: ['chrome123', 'firefox124', 'safari17.5'],
    preserveSymlinks: true,
    legalComments: 'none',
    metafile: true,
    write: false,
    logLevel: 'warning',
  })
  return { outputFiles, inputs: Object.keys(metafile.inputs) }
}
