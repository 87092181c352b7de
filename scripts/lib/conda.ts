/** Programs from conda-forge, for tests that need what Debian does not have. */

import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync } from 'node:fs'
import { dirname, join } from 'node:path'

const INSTALL_MS_MAX = 5 * 60_000

/** The file `complete` is created as the last step, so that an interrupted installation is not used. */
const script = (packages: string, then: string): string => `set -e
folder=$1
[ ! -e "$folder/complete" ] || exit 0
rm -rf "$folder"
trap 'rm -rf "$folder.packages"' EXIT
export MAMBA_ROOT_PREFIX="$folder.packages" MAMBA_PKGS_DIRS="$folder.packages/pkgs" MAMBA_REGISTER_ENVS=false
micromamba create --yes --quiet --prefix "$folder" --override-channels --channel conda-forge ${packages}
${then}
touch "$folder/complete"
`

/**
 * Installs the packages with micromamba unless they are there.
 * @param then shell commands that complete the installation in `$folder`
 * @returns why they are missing, or null
 */
export function ensureCondaPackages(folder: string, packages: string, then = ''): string | null {
  if (existsSync(join(folder, 'complete'))) return null
  if (spawnSync('micromamba', ['--version']).error !== undefined) return 'micromamba is missing'
  try {
    mkdirSync(dirname(folder), { recursive: true })
  } catch (error) {
    return String(error)
  }
  // Another test run may be installing them at the moment.
  const command = [`${folder}.lock`, 'sh', '-c', script(packages, then), 'sh', folder]
  const made = spawnSync('flock', command, { encoding: 'utf8', timeout: INSTALL_MS_MAX })
  if (made.status === 0) return null
  const reason = made.error?.message ?? made.stderr.trim().slice(-300)
  return `micromamba cannot install them: ${reason}`
}
