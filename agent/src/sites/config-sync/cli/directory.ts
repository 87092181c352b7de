/**
 * Reads the operator's local directory of nginx files for the `config-sync` commands, and keeps its
 * base file. The base is the stored state that the directory last pushed or pulled; comparing with
 * it shows which side has changed a file since. `history` is a random id that identifies a
 * cluster's sequence of revisions.
 */

import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { z } from 'zod'
import { failure } from '../../../cli/command-error.ts'
import type { Context } from '../../../cli/context.ts'
import { codeOf, decodeText } from '../../../lib/os/files.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { isOfNginxFolder, layOutRelease, type ReleaseLayout } from '../companion/release-files.ts'
import type { Files, Manifest } from '../revisions/files.ts'
import { isNginxFolder } from './nginx-folder.ts'

const BASE_FILE = '.raft-nginx-base.json'

/** The bases are keyed by history, because one directory may be pushed to several clusters. */
const basesSchema = z.record(
  z.string(),
  z.object({ index: z.int().min(0), files: z.record(z.string(), z.string()) }),
)

/** The log index and the hash of each file, as the directory last pushed or pulled them. */
export interface Base {
  readonly index: number
  readonly files: Manifest
}

export function isHidden(name: string): boolean {
  return name.split('/').some(part => part.startsWith('.'))
}

/** Reads the files of a directory that is to be pushed. */
export function readFiles(directory: string): Files {
  if (isNginxFolder(directory))
    throw failure(
      `${directory} is the folder of an nginx: only "push" and "diff" take it, and the companion keeps it up to date`,
    )
  const files = readVisibleFiles(directory)
  // Names below `etc/`, `links/` and the like are reserved for the files of a pushed /etc/nginx.
  const misplaced = [...files.keys()].find(isOfNginxFolder)
  if (misplaced !== undefined)
    throw failure(`cannot read ${resolve(directory)}: ${misplaced}: push /etc/nginx itself instead`)
  return files
}

/** Reads all files except hidden ones. */
export function readVisibleFiles(directory: string): Files {
  try {
    const isFile = (name: string) =>
      statSync(join(directory, name), { throwIfNoEntry: false })?.isFile()
    const names = readdirSync(directory, { recursive: true, encoding: 'utf8' }).sort()
    const visible = names.filter(name => !isHidden(name) && isFile(name))
    return new Map(visible.map(name => [name, readFileSync(join(directory, name))]))
  } catch (error) {
    throw failure(`cannot read ${resolve(directory)}: ${messageOf(error)}`)
  }
}

/**
 * Returns the files as they will be laid out in a release, the directory that `raft-nginx companion` installs for nginx
 * on each gateway. `prefix` turns a file's name into its key in the store.
 * @throws CommandError that lists all invalid files
 */
export function requireValidLayout(
  files: Files,
  prefix: string,
): Extract<ReleaseLayout, { kind: 'files' }> {
  const rows = [...files].map(([name, value]) => ({ key: prefix + name, value }))
  const layout = layOutRelease(rows, prefix)
  if (layout.kind === 'faults') throw failure(layout.faults.join('\n'))
  return layout
}

/**
 * Returns the directory's base, or null if it was never pushed to this cluster or pulled from it.
 */
export function readBase(directory: string, history: string | null): Base | null {
  const base = history === null ? undefined : readBases(directory)[history]
  return base === undefined
    ? null
    : { index: base.index, files: new Map(Object.entries(base.files)) }
}

/**
 * Saves the directory's base. A failure only warns, so that a read-only directory can be pushed.
 */
export function writeBase(
  { stderr }: Context,
  directory: string,
  history: string | null,
  base: Base,
): void {
  if (history === null) return
  const files = Object.fromEntries([...base.files].sort())
  try {
    const bases = { ...readBases(directory), [history]: { index: base.index, files } }
    writeFileSync(join(directory, BASE_FILE), `${JSON.stringify(bases, null, 2)}\n`)
  } catch (error) {
    stderr.write(
      `cannot save the index (${messageOf(error)}); give the next push --base ${base.index}\n`,
    )
  }
}

function readBases(directory: string): z.infer<typeof basesSchema> {
  const file = join(directory, BASE_FILE)
  try {
    return basesSchema.parse(JSON.parse(decodeText(readFileSync(file))))
  } catch (error) {
    if (codeOf(error) === 'ENOENT') return {}
    const reason = error instanceof z.ZodError ? 'it has unexpected fields' : messageOf(error)
    throw failure(`cannot read ${file}: ${reason}. Delete it, then run "config-sync pull"`)
  }
}
