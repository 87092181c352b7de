/** What esbuild has to know to bundle a state machine. These plugins work with its version 0.17 and later. */

import { existsSync, readFileSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import type { Program } from 'acorn'
import type { OnLoadArgs, OnResolveArgs, OnResolveResult, Plugin, PluginBuild } from 'esbuild'
import { decodeText } from '../../lib/os/files.ts'
import { entryFile, PACKAGE_ROOT } from '../../lib/os/package-files.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { DATA_NESTING_MAX, requireShallowJson } from '../../lib/pure/nesting.ts'
import { type MigrationFolder, readMigrations } from '../../sdk/machine/database/migration-files.ts'
import { assetUrls, machineNames, timerNames } from './definition-fields.ts'
import { folderUrls } from './folder-urls.ts'
import { programOf } from './source-syntax.ts'

/** The namespace of the files that come with the program. */
export const PROVIDED = 'provided'
/** Marks a plugin's own call of `resolve`, which passes through all plugins again. */
const NESTED = 'nested'

/**
 * Provides `raft-nginx/machine`, and `hono` unless the user has installed it. Their files get paths below `node_modules`, which are
 * the same wherever the program is installed.
 */
export const providedLibraries: Plugin = {
  name: 'provided libraries',
  setup(build) {
    build.onResolve({ filter: /^raft-nginx\/machine$/ }, () =>
      provided(entryFile('machine/author')),
    )
    build.onResolve({ filter: /./, namespace: PROVIDED }, args =>
      // What `test()` loads: the agent has its own code to run a database.
      args.kind === 'dynamic-import' && args.path.includes('/test-machine')
        ? { path: 'raft-nginx/machine', external: true }
        : resolveProvided(build, args.path, args.resolveDir),
    )
    build.onResolve({ filter: /^hono(?:\/|$)/ }, async args => {
      if (args.pluginData === NESTED || (await isInstalled(build, args))) return null
      return resolveProvided(build, args.path, PACKAGE_ROOT)
    })
    build.onLoad({ filter: /./, namespace: PROVIDED }, ({ pluginData: file }) => ({
      contents: readFileSync(file),
      resolveDir: dirname(file),
      loader: 'default',
    }))
  },
}

async function isInstalled(build: PluginBuild, args: OnResolveArgs): Promise<boolean> {
  const { kind, resolveDir } = args
  const { errors } = await build.resolve('hono', { kind, resolveDir, pluginData: NESTED })
  return errors.length === 0
}

async function resolveProvided(
  build: PluginBuild,
  path: string,
  resolveDir: string,
): Promise<OnResolveResult> {
  // The packages have only hono's ES modules.
  const options = { kind: 'import-statement', resolveDir, pluginData: NESTED } as const
  const found = await build.resolve(path, options)
  if (found.errors.length > 0) return { errors: [{ text: `Could not resolve "${path}"` }] }
  if (found.external) return { path: found.path, external: true }
  return { ...provided(found.path), sideEffects: found.sideEffects }
}

function provided(file: string): OnResolveResult {
  const isOwn = file.startsWith(join(PACKAGE_ROOT, 'agent/'))
  const path = isOwn
    ? join('node_modules/raft-nginx', relative(PACKAGE_ROOT, file))
    : file.slice(file.lastIndexOf('node_modules/'))
  return { path, namespace: PROVIDED, pluginData: file }
}

/** Compiled code, the packages that load it, and the two drivers that the manual names. */
const NATIVE =
  /\.node$|^(?:better-sqlite3|classic-level|bindings|node-gyp-build|(?:@mapbox\/)?node-pre-gyp)$/

/** Drizzle imports the driver, but calls it only to open a file. */
const NO_DRIVER = 'no-driver'
const NO_DRIVER_CODE = `module.exports = function () {
  throw new Error('a state machine cannot open a database; call drizzle(db) with the db that a handler gets')
}`

export const noNativeAddons: Plugin = {
  name: 'no native addons',
  setup(build) {
    build.onResolve({ filter: /^better-sqlite3$/ }, ({ importer }) =>
      importer.includes('/drizzle-orm/')
        ? { path: 'node_modules/better-sqlite3', namespace: NO_DRIVER }
        : null,
    )
    build.onLoad({ filter: /./, namespace: NO_DRIVER }, () => ({ contents: NO_DRIVER_CODE }))
    build.onResolve({ filter: NATIVE }, async ({ path, kind, resolveDir, pluginData }) => {
      if (pluginData === NESTED) return null
      // The path may name JavaScript, as ./crypto.node does for the file crypto.node.js.
      const found = await build.resolve(path, { kind, resolveDir, pluginData: NESTED })
      if (path.endsWith('.node') && /\.[cm]?[jt]s$/.test(found.path)) return null
      const text = `"${path}" is or loads a native addon, which a deployed state machine cannot use: that needs a cluster created with --machine`
      return { errors: [{ text }] }
    })
  },
}

/** The absolute paths of what a bundle is made of, without the files that come with the program. */
export interface Inputs {
  /** The paths of sources and libraries. */
  readonly files: Set<string>
  /** The folders of migrations and assets, with all that is below them. They may be missing. */
  readonly folders: Set<string>
}

/** What a build has found in the user's sources. */
export interface Found {
  readonly inputs: Inputs
  /** The key is the path of the folder. */
  readonly migrations: Map<string, MigrationFolder>
  readonly assetFolders: Set<string>
  readonly names: Set<string>
  /** The key is the source's path, seen from the state machine's file. */
  readonly timerNames: Map<string, readonly string[]>
}

/** Only such a source is worth parsing. */
const MAY_HAVE_FIELDS_OR_TIMERS = /\b(?:assets|migrations|defineMachine)\b|\bafter\s*\(/

/** Reads the user's files as editors save them. esbuild itself knows only UTF-8, and replaces other bytes in silence. */
export function editorsText(found: Found): Plugin {
  return {
    name: 'text as editors save it',
    setup(build) {
      build.onLoad({ filter: /./, namespace: 'file' }, ({ path }) => {
        found.inputs.files.add(path)
        return null
      })
      build.onLoad({ filter: /\.(?:[cm]?[jt]sx?|json)$/, namespace: 'file' }, async args => {
        const { path } = args
        const file = relative(build.initialOptions.absWorkingDir ?? '', path)
        if (!isUsersCode(file, args)) return null
        try {
          // The bundle is evaluated, not started, so it must not begin with #!.
          const text = decodeText(readFileSync(path)).replace(/^#!/, '//')
          if (path.endsWith('.json')) requireShallowJson(text, DATA_NESTING_MAX)
          const program = MAY_HAVE_FIELDS_OR_TIMERS.test(text) && (await programOf(text, path))
          if (program) noteFields(program, path, file, found)
          return { contents: await withMigrationFiles(text, path, found), loader: 'default' }
        } catch (error) {
          return { errors: [{ text: `${file}: ${messageOf(error)}` }] }
        }
      })
    },
  }
}

/** @param file the source's path, seen from the machine's file */
function noteFields(program: Program, path: string, file: string, found: Found): void {
  for (const url of assetUrls(program)) found.assetFolders.add(folderAt(url, path, found))
  for (const name of machineNames(program)) found.names.add(name)
  found.timerNames.set(file, timerNames(program))
}

/** A file that is imported as text is no code. Older versions of esbuild lack `with`. */
function isUsersCode(file: string, { with: { type } = {} }: OnLoadArgs): boolean {
  return !file.includes('node_modules/') && type !== 'text'
}

/** The path of the folder that a source names, which is thus an input. */
function folderAt(url: string, source: string, { inputs }: Found): string {
  const folder = resolve(fileURLToPath(new URL(url, pathToFileURL(source))))
  inputs.folders.add(folder)
  return folder
}

/** Replaces the URL of a folder of migrations by the texts of its files. All lines keep their numbers. */
async function withMigrationFiles(source: string, path: string, found: Found): Promise<string> {
  const urls = await folderUrls(source, path, 'migrations')
  let text = source
  for (const { start, end, folder } of urls.toReversed()) {
    const directory = folderAt(folder, path, found)
    // If the definition uses this URL, the deployment says that the folder is missing.
    if (!existsSync(directory)) continue
    const read = readMigrations(directory)
    found.migrations.set(directory, read)
    const list = JSON.stringify(read.texts).replaceAll('\u2028', '\\u2028')
    const lineEnds = source.slice(start, end).replace(/[^\r\n]/g, '')
    // Inside the brackets, since TypeScript allows no line break before "as".
    text = `${text.slice(0, start)}${list.slice(0, -1)}${lineEnds}]${text.slice(end)}`
  }
  return text
}
