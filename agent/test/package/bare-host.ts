/** This host as it would be without a C compiler, make, Python and bubblewrap. */

import { spawnSync } from 'node:child_process'
import { dirname } from 'node:path'
import { type Owner, temporaryDirectory } from '../whole-cluster/harness.ts'

const PROGRAMS = 'bwrap cc c++ gcc g++ clang make python python3'

/** In an overlay, the device 0/0 hides the file of its name in the layers below. */
const HIDE = `mount -t tmpfs tmpfs "$0"
for name in ${PROGRAMS}; do mknod "$0/$name" c 0 0; done
for folder in /usr/bin /usr/local/bin; do mount -t overlay overlay -o "lowerdir=$0:$folder" "$folder"; done
export PATH='${dirname(process.execPath)}':/usr/local/bin:/usr/bin:/usr/sbin
exec "$@"`

/**
 * A command that executes its further arguments in a mount namespace without these programs.
 * @returns null if this user or this kernel cannot hide them
 */
export function bareHost(owner: Owner): string[] | null {
  const args = ['--mount', 'sh', '-ec', HIDE, temporaryDirectory(owner)]
  const findsNone = `for name in ${PROGRAMS}; do ! command -v $name || exit 1; done`
  const { status } = spawnSync('unshare', [...args, 'sh', '-c', findsNone])
  return status === 0 ? ['unshare', ...args] : null
}
