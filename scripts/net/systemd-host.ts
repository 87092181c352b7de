/** A simulated host (hosts.ts) with files and processes of its own: Debian, in which systemd has started nginx. */

import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { copyFileSync, existsSync } from 'node:fs'
import { basename, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { debianMirror } from '../lib/debian.ts'
import { nginxOf, ROOTS } from '../lib/matrix.ts'
import { childrenOf } from '../lib/processes.ts'
import { until } from '../lib/until.ts'
import { run, withSbin } from './tools.ts'

const BOOT_MS_MAX = 60_000
/** The tmpfs that holds a host's files, in the mount namespace of its boot-host. */
const DISK = '/sys/fs/cgroup/files'
const ENVIRONMENT = ['HOME=/root', 'PATH=/usr/sbin:/usr/bin', 'DEBIAN_FRONTEND=noninteractive']

const INSTALL = `set -e
base=$1 root=$2 suite=$3 mirror=$4
shift 4
[ ! -e "$root" ] || exit 0
rm -rf "$root.new"
if [ "$suite" = trixie ]; then cp -a "$base" "$root.new"; else
  unshare --mount debootstrap --variant=minbase --include=nginx,libnginx-mod-http-js "$suite" "$root.new" "$mirror"
fi
cp /etc/resolv.conf /etc/hosts "$root.new/etc"
in_root() { unshare --mount --pid --fork --mount-proc --root="$root.new" env -u TMPDIR ${ENVIRONMENT.join(' ')} "$@"; }
in_root apt-get update -q
in_root apt-get install -qy --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "$@"
# The hosts cannot reach a mirror, and no timer of apt shall hold its lock during a test.
in_root systemctl mask apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer
find "$root.new/var/lib/apt/lists" -type f -delete
mv "$root.new" "$root"
`

/**
 * Creates the root file system that hosts boot from, unless it exists. Needs the real network.
 * @param packages installed in addition
 */
export async function makeBootableRoot(
  packages: readonly string[],
  suite: 'bookworm' | 'trixie' = 'trixie',
): Promise<string> {
  nginxOf('trixie')
  // Our package depends on ca-certificates, and with Node.js 26 on libatomic1. The hosts cannot reach a mirror.
  const added = ['ca-certificates', 'libatomic1', ...packages]
  const root = join(ROOTS, [`${suite}-bootable`, ...added].join('+'))
  const source = [join(ROOTS, 'trixie'), root, suite, debianMirror() ?? '']
  const args = [...source, 'systemd', 'dbus', 'sudo', 'curl', ...added]
  await run('flock', [`${root}.lock`, 'sh', '-c', INSTALL, 'sh', ...args])
  return root
}

export class SystemdHost {
  readonly name: string
  readonly #supervisor: ChildProcess
  readonly #ended: Promise<unknown>
  #errors = ''

  /**
   * Begins to boot.
   * @param name also that of its network namespace
   * @param share a directory that the host has at /media/share, to stand in for a network share
   */
  constructor(name: string, root: string, share: string) {
    const args = [`--net=/run/netns/${name}`, join(import.meta.dirname, 'boot-host'), root, name]
    this.name = name
    this.#supervisor = spawn('nsenter', args, {
      stdio: ['ignore', 'ignore', 'pipe'],
      env: { ...withSbin(), SHARE: share },
    })
    this.#ended = once(this.#supervisor, 'exit')
    this.#supervisor.stderr?.on('data', chunk => {
      this.#errors += chunk
    })
  }

  /** @throws Error if systemd cannot run on this computer */
  async booted(): Promise<void> {
    const deadline = performance.now() + BOOT_MS_MAX
    while (this.#supervisor.exitCode === null && performance.now() < deadline) {
      // The name shows that the host has left this computer's files behind.
      const state = await this.run(
        `grep -qx ${this.name} /etc/hostname && systemctl is-system-running || true`,
      ).catch(() => '')
      if (/^(?:running|degraded)/.test(state)) return
      await sleep(200)
    }
    throw new Error(`systemd does not start on ${this.name}: ${this.#errors.trim()}`)
  }

  /**
   * Runs shell commands as root, in root's home directory.
   * @returns their stdout
   * @throws Error with all their output if one of them fails
   */
  run(commands: string): Promise<string> {
    return new Promise((resolve, reject) => {
      // Until the host has its own files, .bashrc would be that of this computer.
      const shell = ['env', '-i', ...ENVIRONMENT, 'bash', '--norc', '-ec', `cd; ${commands}`]
      const args = ['--all', `--target=${this.#systemdPid()}`, ...shell]
      execFile('nsenter', args, { maxBuffer: 2 ** 26 }, (error, stdout, stderr) => {
        if (error === null) resolve(stdout)
        else
          reject(
            new Error(`${this.name}: ${commands}: exit status ${error.code}\n${stdout}${stderr}`),
          )
      }).stdin?.end()
    })
  }

  /** Copies a file to root's home directory. */
  upload(file: string): void {
    copyFileSync(file, `/proc/${this.#systemdPid()}/root/root/${basename(file)}`)
  }

  /** Returns when the host has booted again. Its files stay. */
  async reboot(): Promise<void> {
    const before = this.#systemdPid()
    // The shutdown may end the command itself.
    await this.run('systemctl reboot').catch(() => {})
    await until(`${this.name} has shut down`, () => !existsSync(`/proc/${before}`))
    await this.booted()
  }

  /** Leaves no free space on the host's disk. @returns a function that makes room again */
  async fillDisk(): Promise<() => Promise<unknown>> {
    const outside = (script: string) =>
      run('nsenter', ['--mount', `--target=${this.#supervisor.pid}`, 'sh', '-c', script])
    const resize = (size: string) => outside(`mount -o remount,size=${size} ${DISK}`)
    await resize(`$(($(df -k --output=used ${DISK} | tail -n 1) + 4096))k`)
    await this.run('cat /dev/zero >/var/filler || true')
    return () => resize('50%').then(() => this.run('rm /var/filler'))
  }

  async powerOff(): Promise<void> {
    this.#supervisor.kill()
    await this.#ended
  }

  #systemdPid(): number {
    const { pid } = this.#supervisor
    const [systemd] = pid === undefined ? [] : childrenOf(pid).flatMap(childrenOf)
    if (systemd === undefined) throw new Error(`${this.name} is not running`)
    return systemd
  }
}
