/**
 * nginx's master reads private keys as root. But a key that a variable chooses, such as by a `map` of server names, is read by
 * a worker during the handshake. Such a key must stay readable for the workers.
 */

import { dirname, resolve } from 'node:path'
import { expandIncludes, filesMatching } from '../../../nginx/config/dump.ts'
import { directivesIn } from '../../../nginx/config/file-arguments.ts'
import { unescaped } from '../../../nginx/config/syntax.ts'
import { VariableValues } from '../../../nginx/config/variable-values.ts'
import { readConfigFiles } from '../../../nginx/config-files.ts'
import type { PathEntry } from './path-entry.ts'

/** Each of these and its `_key` form a pair. */
const PAIRS = ['', 'proxy_', 'grpc_', 'uwsgi_'].map(module => `${module}ssl_certificate`)

/**
 * Returns the pushed paths that nginx's workers open for a handshake, and the targets of the links among them.
 * @param edited texts that are about to replace files, by path
 */
export function pathsOfWorkers(
  mainFile: string,
  edited: ReadonlyMap<string, string>,
  pushed: ReadonlyMap<string, PathEntry>,
): Set<string> {
  const main = expandIncludes(readConfigFiles(mainFile, edited))
  const variables = new VariableValues(main)
  // If either of a pair has a variable, nginx loads both in the worker.
  const words = [{ block: main }, ...directivesIn(main)].flatMap(({ block }) =>
    PAIRS.flatMap(pair => {
      const lines = (block ?? []).filter(({ name }) => name === pair || name === `${pair}_key`)
      const all = lines.map(({ args: [word = ''] }) => unescaped(word))
      return all.some(word => word.includes('$')) ? all : []
    }),
  )
  const patterns = [...new Set(words)]
    .flatMap(word => variables.patternsOf(word))
    .filter(pattern => /[^*/]/.test(pattern))
  const paths = new Set(
    patterns.flatMap(pattern => filesMatching(pushed, resolve(dirname(mainFile), pattern))),
  )
  for (const path of paths) {
    const entry = pushed.get(path)
    if (entry && 'link' in entry) paths.add(resolve(dirname(path), entry.link))
  }
  return paths
}
