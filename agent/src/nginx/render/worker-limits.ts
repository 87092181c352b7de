/** Finds the limits of the workers that will run a rendering. */

import { dirname, resolve } from 'node:path'
import { readOrEmpty } from '../../lib/os/quiet-reads.ts'
import { RAISED_LIMITS, UNSET_LIMITS, type WorkerLimits } from '../config/raised-limits.ts'
import {
  argumentOf,
  childrenOf,
  type Directive,
  named,
  parseDirectives,
  unescaped,
} from '../config/syntax.ts'
import { pathsMatching } from '../config-files.ts'
import { openFilesMaxOf } from '../file-limits.ts'

/** For an nginx of its own, whose nginx.conf is rendered too. */
export function ownLimits(): WorkerLimits {
  const openFiles = Math.min(RAISED_LIMITS.openFiles, openFilesMaxOf(process.pid))
  return { connections: RAISED_LIMITS.connections, openFiles }
}

/** For the operator's nginx. It does not ask `nginx -T`, which may reject the files that the rendering is about to replace. */
export function configuredLimits(mainFile: string): WorkerLimits {
  const directivesIn = (file: string) => parseDirectives(readOrEmpty(file))
  const includedBy = ({ args: [pattern = ''] }: Directive): Directive[] =>
    pathsMatching(resolve(dirname(mainFile), unescaped(pattern))).flatMap(directivesIn)
  const expanded = (block: readonly Directive[]) => [
    ...block,
    ...named(block, 'include').flatMap(includedBy),
  ]
  const main = expanded(directivesIn(mainFile))
  const events = expanded(named(main, 'events').flatMap(childrenOf))
  return {
    connections: Number(argumentOf(events, 'worker_connections')) || UNSET_LIMITS.connections,
    openFiles: Number(argumentOf(main, 'worker_rlimit_nofile')) || UNSET_LIMITS.openFiles,
  }
}
