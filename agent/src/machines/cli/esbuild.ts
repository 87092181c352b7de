/** Finds esbuild, which is too large for the small Debian package. Only `machine deploy` loads it. */
import { existsSync, readdirSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { failure } from '../../cli/command-error.ts'
import { codeOf } from '../../lib/os/files.ts'
import { PACKAGE_ROOT } from '../../lib/os/package-files.ts'

export type Esbuild = typeof import('esbuild')

/** The copy that came with the program, else the distribution's. @throws CommandError */
export function loadEsbuild(): Esbuild {
  const require = createRequire(join(PACKAGE_ROOT, 'package.json'))
  try {
    return require('esbuild')
  } catch (error) {
    if (codeOf(error) !== 'MODULE_NOT_FOUND') throw error
  }
  const folder = debianModules()
  if (folder === undefined)
    throw failure('"machine deploy" needs esbuild on this host: run "sudo apt install esbuild"')
  // Only Debian's own Node.js looks for the binary's package in that folder.
  const binary = join(folder, `@esbuild/${process.platform}-${process.arch}/bin/esbuild`)
  if (existsSync(binary)) Object.assign(process.env, { ESBUILD_BINARY_PATH: binary })
  return require(join(folder, 'esbuild'))
}

function debianModules(): string | undefined {
  const architectures = existsSync('/usr/lib') ? readdirSync('/usr/lib') : []
  return architectures
    .map(name => join('/usr/lib', name, 'nodejs'))
    .find(folder => existsSync(join(folder, 'esbuild')))
}
