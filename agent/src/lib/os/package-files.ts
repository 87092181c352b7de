/** Finds the files that come with the program: in a checkout, an npm package or an installation. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

/**
 * The modules that Node starts or users import: the file of each in agent/dist, and its source in agent/src. Units and
 * users' scripts name the files, so they never move.
 */
const SOURCES = {
  main: 'main/main',
  relay: 'main/relay',
  'dns-hook': 'sites/certificates/dns/hook-main',
  'cli/raft-nginx': 'main/cli/raft-nginx',
  'features/backup/schedule/uploader-child': 'backup/schedule/uploader-child',
  'features/traffic/history/history-worker': 'sites/traffic/last-week/history-worker',
  'gateway/render-main': 'nginx/render-main',
  'machine/author': 'sdk/machine/author',
  'engines/kv/commit-worker': 'store/engines/kv/commit-worker',
  'modules/limit-thread': 'machines/process/limit-thread/thread-main',
  'modules/process': 'machines/process/machine-main',
  'engines/sql/query-child': 'store/engines/sql/query-child',
  'engines/sqlite/checkpoint-worker': 'store/engines/sqlite/checkpoint-worker',
  'engines/sqlite/snapshot-worker': 'store/engines/sqlite/snapshot-worker',
  'main/apply-worker': 'main/apply-worker',
  'main/fleet': 'main/site-manager-main',
  'main/job-worker': 'main/job-worker',
} as const

export type EntryPoint = keyof typeof SOURCES

export const ENTRY_POINTS = Object.keys(SOURCES) as readonly EntryPoint[]

/** Path of an entry point's source, from the root of the package. */
export function sourceOf(name: EntryPoint): string {
  return `agent/src/${SOURCES[name]}.ts`
}

/** True in tests, which run the TypeScript sources and not the bundle. */
export const RUNS_FROM_SOURCE: boolean = import.meta.url.endsWith('.ts')

/** The folder of package.json, seen from agent/src/lib/os or from agent/dist/chunks. */
export const PACKAGE_ROOT: string = join(
  fileURLToPath(import.meta.url),
  RUNS_FROM_SOURCE ? '../../../../..' : '../../../..',
)

/** The SQLite extension that ends a state machine's statement at the time limit. A build without a C compiler lacks it. */
export const INTERRUPT_EXTENSION: string = join(
  PACKAGE_ROOT,
  `agent/dist/interrupt-${process.arch}.so`,
)

export const { version: VERSION } = JSON.parse(
  readFileSync(join(PACKAGE_ROOT, 'package.json'), 'utf8'),
) as { readonly version: string }

/** Absolute path of an entry point: its source if this process runs from source. */
export function entryFile(name: EntryPoint): string {
  return join(PACKAGE_ROOT, RUNS_FROM_SOURCE ? sourceOf(name) : `agent/dist/${name}.js`)
}
