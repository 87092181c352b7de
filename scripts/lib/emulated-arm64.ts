/** Debian's nginx and Node.js for arm64, which qemu-user runs. Only sid has a Node.js for which the SQLite driver has a binary. */

import { spawnSync } from 'node:child_process'
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { EMULATED } from './builds.ts'
import { debianMirror } from './debian.ts'
import { ROOTS } from './matrix.ts'
import { buildWithDriver } from './other-builds.ts'

const FOLDER = join(ROOTS, 'sid-arm64')
/** One level below usr, because nginx's modules are looked for in ../lib/nginx/modules. */
const WRAPPERS = join(FOLDER, 'usr/for-host')

/**
 * The packages are only unpacked. The kernel is told nothing about arm64, so Node.js has to start its children through the
 * wrapper too. The processor is that of a Raspberry Pi 4: newer ones sign their pointers, which is slow to emulate.
 */
const MAKE_ROOT = `set -e
root=$1 wrappers=$2 mirror=$3
[ ! -e "$root/complete" ] || exit 0
rm -rf "$root"
debootstrap --download-only --arch=arm64 --variant=minbase --include=nginx,libnginx-mod-http-js,nodejs sid "$root" "$mirror"
for file in "$root"/var/cache/apt/archives/*.deb; do dpkg-deb --extract "$file" "$root"; done
mkdir "$wrappers"
cd "$wrappers"
wrap() { printf '#!/bin/sh\\nexec qemu-aarch64 -cpu cortex-a72 -L %s %s "$@"\\n' "$root" "$2" >"$1"; chmod +x "$1"; }
echo "process.execPath = '$wrappers/node'" >exec-path.cjs
wrap node "$root/usr/bin/node --require $wrappers/exec-path.cjs"
wrap nginx "$root/usr/sbin/nginx"
touch "$root/complete"
`

/** The first call fetches the programs: about a minute and 400 MB. @returns why they cannot be had, or null */
export function ensureArm64(): string | null {
  if (process.getuid?.() !== 0) return "fetching Debian's programs for arm64 needs root"
  const mirror = debianMirror()
  if (mirror === null) return '/etc/apt names no Debian mirror'
  if (['debootstrap', 'qemu-aarch64'].some(tool => spawnSync(tool, ['--version']).error))
    return 'run "apt-get install debootstrap qemu-user"'
  mkdirSync(ROOTS, { recursive: true })
  const args = [`${FOLDER}.lock`, 'sh', '-c', MAKE_ROOT, 'sh', FOLDER, WRAPPERS, mirror]
  const { status, stdout, stderr } = spawnSync('flock', args, { encoding: 'utf8' })
  return status === 0 ? null : `cannot fetch them: ${stdout.slice(-300)}${stderr.slice(-300)}`
}

/** Makes `root` this build with the programs of `ensureArm64`. It lacks the extension that ends slow SQL. */
export function buildForArm64(root: string): string {
  buildWithDriver(root, 13, { path: join(WRAPPERS, 'node'), version: 'of Debian sid for arm64' })
  symlinkSync(join(WRAPPERS, 'nginx'), join(root, 'bin/nginx'))
  writeFileSync(join(root, EMULATED), '')
  return root
}
