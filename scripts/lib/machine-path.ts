/** Resolves the value of `--machine` to a setting for the agent. */

import { existsSync, statSync } from 'node:fs'
import { basename, join, relative, resolve } from 'node:path'
import { BUILT_IN_ENGINES } from '../../agent/src/store/api/built-in-names.ts'
import { UsageError } from './command-line.ts'
import { ROOT } from './layout.ts'

const EXAMPLES = join(ROOT, 'agent/examples')
const COMPILED = join(ROOT, 'agent/dist/examples')

/**
 * Names stay unchanged, paths become absolute. For the examples of this project, the directory or
 * the .ts file can be given; the compiled file is used.
 * @throws Error if the file does not exist
 */
export function machineOf(given: string): string {
  if (BUILT_IN_ENGINES.some(name => name === given)) return given
  if (!/\/|\.[cm]?[jt]s$/.test(given))
    throw new UsageError(
      `--machine must be ${BUILT_IN_ENGINES.join(', ')} or a path, not "${given}"`,
    )
  const source = fileOf(resolve(given))
  if (!source.startsWith(`${EXAMPLES}/`)) return existing(source)
  return existing(join(COMPILED, relative(EXAMPLES, source)).replace(/\.ts$/, '.js'))
}

/** For example, `agent/examples/2-counter` contains `counter.ts`. */
function fileOf(path: string): string {
  if (!existsSync(path) || !statSync(path).isDirectory()) return path
  return join(path, `${basename(path).replace(/^[0-9]+-/, '')}.ts`)
}

function existing(path: string): string {
  if (existsSync(path)) return path
  throw new Error(`the file ${path} does not exist; examples are compiled by "npm run build"`)
}
