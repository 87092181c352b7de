/** Finds the files that come with the program: in a checkout, an npm package or an installation. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'

/** Modules of agent/src that Node starts or users import. The bundle has a file for each of them. */
export const ENTRY_POINTS = [
  'main',
  'relay',
  'dns-hook',
  'cli/raft-nginx',
  'features/backup/schedule/uploader-child',
  'features/traffic/history/history-worker',
  'gateway/render-main',
  'machine/author',
  'machine/kv/commit-worker',
  'machine/sql/query-child',
  'machine/sqlite/checkpoint-worker',
  'machine/sqlite/snapshot-worker',
  'main/apply-worker',
  'main/job-worker',
] as const

export type EntryPoint = (typeof ENTRY_POINTS)[number]

/** Sources whose file in the bundle has another path, because users' scripts start that file. */
const SOURCES: Partial<Record<EntryPoint, string>> = {
  'cli/raft-nginx': 'main/cli/raft-nginx',
  'dns-hook': 'features/certificates/dns/hook-main',
  'gateway/render-main': 'nginx/render-main',
}

/** Path of an entry point's source, from the root of the package. */
export function sourceOf(name: EntryPoint): string {
  return `agent/src/${SOURCES[name] ?? name}.ts`
}

/** True in tests, which run the TypeScript sources and not the bundle. */
export const RUNS_FROM_SOURCE: boolean = import.meta.url.endsWith('.ts')

/** The folder of package.json, seen from agent/src/os as well as from agent/dist/chunks. */
export const PACKAGE_ROOT: string = join(fileURLToPath(import.meta.url), '../../../..')

export const { version: VERSION } = JSON.parse(
  readFileSync(join(PACKAGE_ROOT, 'package.json'), 'utf8'),
) as { readonly version: string }

/** Absolute path of an entry point: its source if this process runs from source. */
export function entryFile(name: EntryPoint): string {
  return join(PACKAGE_ROOT, RUNS_FROM_SOURCE ? sourceOf(name) : `agent/dist/${name}.js`)
}
