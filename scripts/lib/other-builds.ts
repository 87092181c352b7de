/** Other builds that a node can run (see builds.ts), for tests of upgrades. */

import { spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readdirSync, realpathSync, symlinkSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { RELEASES as ALL_RELEASES, type Release } from '../../agent/src/lib/pure/releases.ts'
import { ROOT } from './layout.ts'
import {
  DRIVER,
  driverVersionIn,
  fetchDriver,
  installDriver,
  lockedDriver,
  type NodeBinary,
  OWN_NODE,
} from './other-drivers.ts'

/** The commit of the last release, by its version. */
export const RELEASES = Object.fromEntries(
  Object.values(ALL_RELEASES).flatMap(({ version, commit }) => (commit ? [[version, commit]] : [])),
) as Readonly<Record<ReleasedVersion, string>>

type ReleasedVersion = Extract<(typeof ALL_RELEASES)[Release], { commit: string }>['version']

export const LAST_RELEASE = Object.keys(RELEASES).at(-1) as ReleasedVersion

/** Below this checkout, so that Node finds its packages, and ignored by all tools. */
const BUILDS = join(ROOT, 'build')
const BUILD_MS_MAX = 10 * 60_000

/**
 * Runs under a lock. The directory gets its name when the build is complete. The database driver takes minutes to compile,
 * so that of this checkout is copied if it has the same version. 1.0.0 has no bundle: `tsc` compiles it.
 */
const BUILD = `set -e
root=$1 commit=$2 checkout=$PWD
[ ! -e "$root" ] || exit 0
rm -rf "$root.unfinished"
mkdir "$root.unfinished"
git archive "$commit" | tar -x -C "$root.unfinished"
cd "$root.unfinished"
npm ci --ignore-scripts --include=dev --prefer-offline --loglevel=error >&2
driver=node_modules/better-sqlite3
if cmp -s "$driver/package.json" "$checkout/$driver/package.json"; then
  mkdir -p "$driver/build/Release"
  cp "$checkout/$driver/build/Release/better_sqlite3.node" "$driver/build/Release"
else
  "$checkout/scripts/packaging/compile-driver" "$driver" --own-sqlite >/dev/null
fi
if [ -e scripts/build-agent.ts ]; then
  npm run --silent bundle
else
  node node_modules/typescript/bin/tsc -b --noCheck agent >&2
  node --import tsx scripts/build-njs.ts
fi
mv "$root.unfinished" "$root"
`

/**
 * Builds a commit of this repository from its own lock file, unless that was done before. That needs the npm registry.
 * If another process is building the same commit, waits for its result.
 * @returns the root of the build, without symbolic links: through a link, the program that renders nginx's files does nothing
 * @throws Error if the commit is not in this repository, or cannot be built
 */
export function buildOfCommit(name: string): string {
  const commit = resolveCommit(name)
  const root = join(BUILDS, 'commits', commit)
  if (existsSync(root)) return realpathSync(root)
  mkdirSync(dirname(root), { recursive: true })
  const command = [`${root}.lock`, 'sh', '-c', BUILD, 'sh', root, commit]
  const made = spawnSync('flock', command, { cwd: ROOT, encoding: 'utf8', timeout: BUILD_MS_MAX })
  if (made.status !== 0) {
    throw new Error(`cannot build ${name}: ${made.error?.message ?? made.stderr.trim()}`)
  }
  return realpathSync(root)
}

function resolveCommit(name: string): string {
  const args = ['rev-parse', '--verify', '--quiet', `${name}^{commit}`]
  const { status, stdout } = spawnSync('git', args, { cwd: ROOT, encoding: 'utf8' })
  if (status !== 0) throw new Error(`${name} is not a commit of the repository in ${ROOT}`)
  return stdout.trim()
}

const PARTS = ['package.json', 'agent/dist', 'build/njs', 'build/qjs', 'nginx']

/**
 * Copies this build to `root`, and links every package but the database driver.
 * @param more further files and folders of this checkout
 */
export function copyWithoutDriver(root: string, more: readonly string[] = []): void {
  for (const part of [...PARTS, ...more])
    cpSync(join(ROOT, part), join(root, part), { recursive: true })
  mkdirSync(join(root, 'node_modules'))
  for (const name of readdirSync(join(ROOT, 'node_modules'))) {
    const path = join('node_modules', name)
    if (path !== DRIVER) symlinkSync(join(ROOT, path), join(root, path))
  }
}

/**
 * Makes `root` this build with the older SQLite that npm installs with version 12. Compiles the database driver unless that was done before.
 * @throws Error if the driver cannot be installed
 */
export function buildWithOlderSqlite(root: string): string {
  copyWithoutDriver(root)
  installDriver(root, lockedDriver(), OWN_NODE, { hasOwnSqlite: true })
  return root
}

/**
 * Makes `root` this build with a version of the database driver, which runs with this Node.js.
 * @throws Error if the driver cannot be installed
 */
export function buildWithDriver(root: string, major: 12 | 13, node: NodeBinary): string {
  copyWithoutDriver(root)
  mkdirSync(join(root, 'bin'))
  symlinkSync(node.path, join(root, 'bin/node'))
  if (major === 13) {
    if (!fetchDriver(root, node))
      throw new Error(`cannot fetch or load better-sqlite3 13 with Node.js ${node.version}`)
  } else if (node.path === OWN_NODE.path && driverVersionIn(ROOT) === lockedDriver()) {
    symlinkSync(join(ROOT, DRIVER), join(root, DRIVER))
  } else installDriver(root, lockedDriver(), node, { isOptimized: true })
  return root
}
