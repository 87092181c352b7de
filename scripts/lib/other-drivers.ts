/** Builds of the database driver for tests: another release of it, or one for another Node.js. */

import { spawnSync } from 'node:child_process'
import { cpSync, mkdirSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { ROOT } from './layout.ts'
import { ROOTS } from './matrix.ts'

const DRIVER = 'node_modules/better-sqlite3'
const INSTALL_MS_MAX = 10 * 60_000

const INSTALL = `set -e
folder=$1 version=$2 compile=$3
[ ! -e "$folder/complete" ] || exit 0
rm -rf "$folder"
mkdir -p "$folder"
npm install --silent --ignore-scripts --no-audit --no-fund --prefix "$folder" "better-sqlite3@$version"
# Compiles faster without optimization.
CFLAGS=-O0 CXXFLAGS=-O0 "$compile" "$folder/${DRIVER}"
touch "$folder/complete"
`

export interface NodeBinary {
  readonly path: string
  /** such as "26.10.0" */
  readonly version: string
}

const OWN_NODE: NodeBinary = { path: process.execPath, version: process.versions.node }

/** The environment in which `node` and `npm` are those of this installation. */
export function environmentOf(node: NodeBinary): NodeJS.ProcessEnv {
  const { PATH } = process.env
  return { ...process.env, PATH: `${dirname(node.path)}:${PATH}` }
}

/**
 * Puts a release of better-sqlite3 into the node_modules of `root`. The first call compiles it: about half a minute.
 * @throws Error if the driver cannot be installed
 */
export function installDriver(root: string, version: string, node: NodeBinary = OWN_NODE): void {
  const folder = join(ROOTS, `better-sqlite3-${version}-node-${node.version}`)
  mkdirSync(ROOTS, { recursive: true })
  const compile = join(ROOT, 'scripts/packaging/compile-driver')
  // Another test run may be installing it at the moment.
  const command = [`${folder}.lock`, 'sh', '-c', INSTALL, 'sh', folder, version, compile]
  const env = environmentOf(node)
  const made = spawnSync('flock', command, { env, encoding: 'utf8', timeout: INSTALL_MS_MAX })
  if (made.status !== 0) {
    const reason = made.error?.message ?? made.stderr.trim().slice(-300)
    throw new Error(`cannot install better-sqlite3 ${version}: ${reason}`)
  }
  for (const part of ['package.json', 'lib', 'build/Release/better_sqlite3.node']) {
    cpSync(join(folder, DRIVER, part), join(root, DRIVER, part), { recursive: true })
  }
}
