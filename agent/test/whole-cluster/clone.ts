/** A built copy of this checkout, in which a test can type commands as a user does. */

import { execFileSync } from 'node:child_process'
import { existsSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../../../scripts/lib/layout.ts'

const PARTS = [
  '.npmrc',
  'package.json',
  'package-lock.json',
  'agent',
  'nginx',
  'njs',
  'scripts',
  'build/njs',
  'build/qjs',
  'build/.built',
]

/** Files and directories keep their times, so the build is as current as here. The npm packages are borrowed. */
export function cloneInto(directory: string): void {
  const parts = PARTS.filter(part => existsSync(join(ROOT, part)))
  execFileSync('cp', ['--archive', '--parents', ...parts, directory], { cwd: ROOT })
  symlinkSync(join(ROOT, 'node_modules'), join(directory, 'node_modules'))
}
