import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { ensureCondaPackages } from '../../../scripts/lib/conda.ts'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { ROOTS } from '../../../scripts/lib/matrix.ts'
import { run } from '../../../scripts/net/tools.ts'
import { isNodeSelfContained, LICENCE_FILES } from '../../../scripts/packaging/node-binary.ts'

/** Why no Debian package can be built on this machine, or false. */
export const NO_DEBIAN_TOOLS: string | false =
  !existsSync('/usr/bin/dpkg-shlibdeps') && 'dpkg-dev is not installed'

/**
 * A package includes the Node.js that builds it, and needs its licence. If this one was installed without that file, a copy gets
 * the file from conda-forge's package of the same major version. That needs the real network.
 * @returns the path of a Node.js that can build packages
 * @throws Error if the licence cannot be fetched
 */
export function nodeForPackages(): string {
  if (!isNodeSelfContained() || LICENCE_FILES.some(existsSync)) return process.execPath
  const version = process.versions.node
  const folder = join(ROOTS, `node-${version}-with-licence`)
  const whyMissing = ensureCondaPackages(
    folder,
    `--no-deps nodejs=${Number.parseInt(version, 10)}`,
    `rm -r "$folder"
    install -D '${process.execPath}' "$folder/bin/node"
    cp "$(find "$MAMBA_PKGS_DIRS" -path '*/nodejs-*/info/licenses/LICENSE')" "$folder"`,
  )
  if (whyMissing !== null) throw new Error(`this Node.js has no licence file, and ${whyMissing}`)
  return join(folder, 'bin/node')
}

/** Runs scripts/package, without its set-up of the checkout. @returns the path of the package */
export async function buildPackage(directory: string, ...options: string[]): Promise<string> {
  return (await run(process.execPath, packageArguments(ROOT, directory, options))).trim()
}

/** The same for a release. 1.8.0 fails unless Debian's libraries come before those of a compiler that was installed by hand. */
export async function buildPackageOf(
  root: string,
  directory: string,
  ...options: string[]
): Promise<string> {
  const multiarch = (await run('dpkg-architecture', ['-qDEB_BUILD_MULTIARCH'])).trim()
  const command = [process.execPath, ...packageArguments(root, directory, options)]
  return (await run('env', [`LD_LIBRARY_PATH=/usr/lib/${multiarch}`, ...command])).trim()
}

function packageArguments(root: string, directory: string, options: readonly string[]): string[] {
  return [...process.execArgv, join(root, 'scripts/package.ts'), '--out', directory, ...options]
}
