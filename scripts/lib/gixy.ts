/** gixy, a static checker for nginx's configuration. */

import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { ensureCondaPackages } from './conda.ts'
import { ROOTS } from './matrix.ts'

const FOLDER = join(ROOTS, 'gixy')
const INSTALL = `"$folder/bin/python" -m pip install --quiet --no-cache-dir --root-user-action ignore 'gixy-ng==0.2.59'`

export interface GixyFinding {
  /** the name of its check */
  readonly plugin: string
  readonly reason: string
  /** the lines that it is about */
  readonly config: string
}

/** Installs it unless it is there. @returns why it is missing, or null */
export function ensureGixy(): string | null {
  return ensureCondaPackages(FOLDER, 'python=3.12 pip', INSTALL)
}

/** @param dumpFile has the output of `nginx -T` @throws Error if gixy crashes, or cannot parse an expression */
export function gixyFindings(dumpFile: string): GixyFinding[] {
  const { stdout, stderr } = spawnSync(join(FOLDER, 'bin/gixy'), ['--format', 'json', dumpFile], {
    encoding: 'utf8',
    maxBuffer: 2 ** 26,
  })
  if (/Traceback|CRITICAL/.test(stderr)) throw new Error(`gixy has failed: ${stderr.slice(-2_000)}`)
  return JSON.parse(stdout)
}
