/** The program that a host's services run. */

import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join, relative, resolve } from 'node:path'
import { PACKAGE_ROOT } from '../lib/os/package-files.ts'
import { filesBelow } from './file-steps.ts'

export interface Program {
  /** path of Node.js */
  readonly node: string
  /** directory with package.json, agent/dist and build */
  readonly root: string
}

/** Directories that the services cannot see, because of ProtectHome and PrivateTmp in their units. */
export const HIDDEN = /^\/(?:root|home|run\/user|tmp|var\/tmp)\//

export function runningProgram(): Program {
  return { node: process.execPath, root: resolve(PACKAGE_ROOT) }
}

/** @throws Error if the agent's user cannot run this program */
export function checkProgram({ node, root }: Program): void {
  const hidden = [node, root].find(path => HIDDEN.test(path))
  if (hidden !== undefined)
    throw new Error(
      `the agent's user cannot run ${hidden}: install it outside of home and temporary directories`,
    )
}

/**
 * A hash of parts of the running program. It is written into units and nginx's configuration, so that new code changes
 * those files. Times of files would not do: package managers set them as they like.
 */
export function fingerprint(folders: readonly string[], files: readonly string[] = []): string {
  const hash = createHash('sha256')
  const all = [
    ...files.map(name => join(PACKAGE_ROOT, name)),
    ...folders.flatMap(name => filesBelow(join(PACKAGE_ROOT, name))),
  ]
  for (const file of all)
    hash.update(`${relative(PACKAGE_ROOT, file)}\0`).update(readFileSync(file))
  return hash.digest('hex').slice(0, 16)
}
