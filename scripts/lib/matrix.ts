/**
 * Chooses nginx for local clusters, benchmarks and tests, and fetches that of other Debian releases.
 *
 * Each release is unpacked to a root file system. A copy of its nginx names the loader and the libraries of that root,
 * so it runs on this host like an installed one: with its process titles, and with binary upgrades.
 */

import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { messageOf } from '../../agent/src/lib/pure/error-message.ts'
import {
  findJsModule,
  findStreamModule,
  hasSharedDict,
  runNginx,
} from '../../agent/src/nginx/nginx-binary.ts'
import { debianMirror } from './debian.ts'

/** Debian 12 (nginx 1.22, njs 0.7.9), Debian 13 (nginx 1.26, njs 0.8.9) and the development release (QuickJS). */
export type Suite = 'bookworm' | 'trixie' | 'sid'

/** Folder of everything that tests install: it may be deleted at any time. */
export const ROOTS = '/var/tmp/raft-nginx-roots'
/** The PATH of ordinary users often lacks /usr/sbin. */
const INSTALLED = existsSync('/usr/sbin/nginx') ? '/usr/sbin/nginx' : 'nginx'
/** One level below usr, because nginx's modules are looked for in ../lib/nginx/modules. */
const PROGRAM = 'usr/for-host/nginx'
const STREAM_MODULE = 'usr/lib/nginx/modules/ngx_stream_module.so'

/** Test hosts boot from Debian 13, so its packages are installed. Those of other releases are only unpacked. */
const MAKE_ROOT = `set -e
suite=$1 root=$2 mirror=$3 program=$2/${PROGRAM}
[ ! -e "$program" ] || exit 0
if [ ! -e "$root/usr/sbin/nginx" ]; then
  rm -rf "$root" "$root.new"
  set -- --variant=minbase --include=nginx,libnginx-mod-http-js,libnginx-mod-stream "$suite" "$root.new" "$mirror"
  if [ "$suite" = trixie ]; then debootstrap "$@"; else
    debootstrap --download-only "$@"
    for file in "$root.new"/var/cache/apt/archives/*.deb; do dpkg-deb --extract "$file" "$root.new"; done
  fi
  mv "$root.new" "$root"
fi
loader=$(find "$root"/usr/lib/*-linux-gnu "$root"/lib/*-linux-gnu -maxdepth 1 -name 'ld-linux*' | head -n 1)
libraries=$(basename "$(dirname "$loader")")
mkdir -p "$(dirname "$program")"
cp "$root/usr/sbin/nginx" "$program.new"
patchelf --set-interpreter "$loader" "$program.new"
patchelf --force-rpath --set-rpath "$root/usr/lib/$libraries:$root/lib/$libraries" "$program.new"
mv "$program.new" "$program"
`

/** For a root that an earlier version of this script has made. The module must be of the root's own version of nginx. */
const ADD_STREAM_MODULE = `set -e
root=$1 mirror=$2
name=$(basename "$root"/var/cache/apt/archives/nginx_*.deb | sed s/^nginx/libnginx-mod-stream/)
work=$(mktemp -d "$root.stream.XXXXXX")
trap 'rm -rf "$work"' EXIT
/usr/lib/apt/apt-helper -o APT::Sandbox::User=root download-file "$mirror/pool/main/n/nginx/$name" "$work/module.deb"
dpkg-deb --extract "$work/module.deb" "$work"
mv "$work/${STREAM_MODULE}" "$root/${STREAM_MODULE}"
`

const memories = new Map<string, boolean>()

/** `NGINX_PROGRAM`, else the installed nginx. */
export function nginxProgram(): string {
  const { NGINX_PROGRAM: given } = process.env
  return given || INSTALLED
}

/** Gives this nginx the stream module, if it is that of one of our roots. @returns why it lacks the module, or null */
export function ensureStreamModule(program: string = nginxProgram()): string | null {
  if (!program.startsWith(ROOTS)) {
    const isThere = findStreamModule(program, runNginx(program, ['-V']).text) !== null
    return isThere ? null : 'run "apt-get install libnginx-mod-stream"'
  }
  const root = program.slice(0, -PROGRAM.length - 1)
  if (existsSync(join(root, STREAM_MODULE))) return null
  const args = ['-c', ADD_STREAM_MODULE, 'sh', root, debianMirror()?.replace(/\/$/, '') ?? '']
  const { status, stderr } = spawnSync('sh', args, { encoding: 'utf8' })
  return status === 0 ? null : `cannot add the stream module, so delete ${root}: ${stderr.trim()}`
}

/** Whether nginx has the shared memory that memory reads and rules need: njs 0.8 or later. */
export function hasMemory(program: string = nginxProgram()): boolean {
  const found = memories.get(program) ?? hasSharedDict(program, findJsModule(program))
  memories.set(program, found)
  return found
}

/**
 * Makes the newest supported nginx that of this process and its children: the installed one if it has shared memory,
 * else Debian 13's. `NGINX_PROGRAM` overrides this choice.
 * @returns why the installed nginx stays although it is older, or null
 */
export function useNewestNginx(): string | null {
  const { NGINX_PROGRAM: given } = process.env
  if (given) return null
  const use = (program: string) => Object.assign(process.env, { NGINX_PROGRAM: program })
  try {
    use(hasMemory(INSTALLED) ? INSTALLED : nginxOf('trixie'))
    return null
  } catch (error) {
    use(INSTALLED)
    return messageOf(error)
  }
}

/**
 * The oldest supported nginx, 1.22 with njs 0.7.9: the installed one, or Debian 12's.
 * @throws Error that says why it cannot be had
 */
export function oldestNginx(): string {
  const isOldest = runNginx(INSTALLED, ['-v']).text.includes('nginx/1.22.') && !hasMemory(INSTALLED)
  return isOldest ? INSTALLED : nginxOf('bookworm')
}

/**
 * The nginx of a Debian release. The first call creates its root file system: up to a minute and 250 MB.
 * @throws Error that says why it cannot be had
 */
export function nginxOf(suite: Suite): string {
  const root = join(ROOTS, suite)
  const program = join(root, PROGRAM)
  if (existsSync(program)) return program
  const refuse = (why: string) => new Error(`cannot fetch the nginx of Debian ${suite}: ${why}`)
  if (process.getuid?.() !== 0) throw refuse('that needs root')
  const mirror = debianMirror()
  if (mirror === null) throw refuse('/etc/apt names no Debian mirror')
  for (const tool of ['debootstrap', 'patchelf']) {
    if (spawnSync(tool, ['--version']).error) throw refuse(`run "apt-get install ${tool}"`)
  }
  mkdirSync(ROOTS, { recursive: true })
  const args = [`${root}.lock`, 'sh', '-c', MAKE_ROOT, 'sh', suite, root, mirror]
  const { status, stdout, stderr } = spawnSync('flock', args, { encoding: 'utf8' })
  if (status !== 0) throw refuse(`${stdout.slice(-300)}${stderr.slice(-300)}`.trim())
  return program
}
