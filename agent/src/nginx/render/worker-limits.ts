/** Finds the limits of the workers that will run a rendering. */

import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { filesMatching } from '../config/dump.ts'
import { RAISED_LIMITS, UNSET_LIMITS, type WorkerLimits } from '../config/raised-limits.ts'
import { childrenOf, type Directive, named, parseDirectives, unescaped } from '../config/syntax.ts'
import { openFilesMaxOf } from '../file-limits.ts'

/** For an nginx of its own, whose nginx.conf is rendered too. */
export function ownLimits(): WorkerLimits {
  const openFiles = Math.min(RAISED_LIMITS.openFiles, openFilesMaxOf(process.pid))
  return { connections: RAISED_LIMITS.connections, openFiles }
}

/** For the operator's nginx. It does not ask `nginx -T`, which may reject the files that the rendering is about to replace. */
export function configuredLimits(mainFile: string): WorkerLimits {
  const expanded = (block: readonly Directive[]): Directive[] => [
    ...block,
    ...named(block, 'include').flatMap(line => includedBy(line, dirname(mainFile))),
  ]
  const main = expanded(directivesIn(mainFile))
  const events = expanded(named(main, 'events').flatMap(childrenOf))
  return {
    connections: numberIn(events, 'worker_connections') || UNSET_LIMITS.connections,
    openFiles: numberIn(main, 'worker_rlimit_nofile') || UNSET_LIMITS.openFiles,
  }
}

function includedBy({ args: [argument = ''] }: Directive, folder: string): Directive[] {
  const pattern = resolve(folder, unescaped(argument))
  const names = parsedOrNull(() => readdirSync(dirname(pattern))) ?? []
  const files = names.map(name => join(dirname(pattern), name))
  return filesMatching(files, pattern).flatMap(directivesIn)
}

function directivesIn(file: string): readonly Directive[] {
  return parsedOrNull(() => parseDirectives(readFileSync(file, 'utf8'))) ?? []
}

function numberIn(block: readonly Directive[], name: string): number {
  return Number(named(block, name)[0]?.args.map(unescaped)[0])
}
