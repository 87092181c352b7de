/**
 * Real applications and their clients, for the tests of the recipes.
 *
 * Debian's packages go into a root file system of Debian 13. So each host tests the same versions, and keeps its own services
 * and web server as they are.
 */

import { spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { messageOf } from '../../agent/src/lib/pure/error-message.ts'
import { ensureCondaPackages } from './conda.ts'
import { nginxOf, ROOTS } from './matrix.ts'

const INSTALL_MS_MAX = 20 * 60_000

const DEBIAN_PACKAGES = [
  'ca-certificates curl git',
  'php-fpm php-cli php-mysql php-gd php-curl php-xml php-mbstring mariadb-server-core mariadb-client-core',
  'wordpress wordpress-theme-twentytwentyfive matomo',
  'python3-django uwsgi-core uwsgi-plugin-python3 gunicorn',
  'php-laravel-framework php-symfony-framework-bundle composer',
  'puma ruby-railties',
  'jupyterhub jupyter-server python3-ipykernel python3-websocket',
  'docker-registry skopeo python3-boto3',
]
const STREAM_PACKAGES = 'postgresql dnsmasq-base bind9-dnsutils'
const CONDA_PACKAGES = 'gitea=1.25 minio-server=2025.01 minio-client=2025.08'
const NPM_PACKAGES = ['vite@7', 'vue@3', 'vue-router@4', 'vitepress@1']

export const DEBIAN_ROOT = join(ROOTS, 'applications')
export const STREAM_ROOT = join(ROOTS, 'tcp-and-udp')
export const CONDA_FOLDER = join(ROOTS, 'applications-conda')
export const NPM_FOLDER = join(ROOTS, 'applications-npm')

/** The packages' scripts see none of this host's processes, and policy-rc.d keeps them from starting services. */
const INSTALL_DEBIAN = `base=$1; shift
if [ ! -e "$folder" ]; then
  rm -rf "$folder.new"
  cp -a "$base" "$folder.new"
  mv "$folder.new" "$folder"
fi
cp --remove-destination /etc/resolv.conf /etc/hosts "$folder/etc"
printf '#!/bin/sh\\nexit 101\\n' >"$folder/usr/sbin/policy-rc.d"
chmod 755 "$folder/usr/sbin/policy-rc.d"
echo force-unsafe-io >"$folder/etc/dpkg/dpkg.cfg.d/unsafe-io"
TMPDIR=/tmp DEBIAN_FRONTEND=noninteractive LC_ALL=C unshare --pid --fork --mount-proc --root "$folder" sh -ec '
  dpkg --configure --pending
  apt-get update -qq
  apt-get install -qqy --no-install-recommends $*
  apt-get clean' sh "$@"`

const INSTALL_NPM = `mkdir -p "$folder"
npm install --prefix "$folder" --ignore-scripts --no-audit --no-fund --loglevel=error "$@"`

/**
 * Runs the script unless it has succeeded with these arguments.
 * @returns why it failed, or null
 */
function installOnce(folder: string, script: string, args: readonly string[]): string | null {
  const digest = createHash('sha256').update(args.join(' ')).digest('hex').slice(0, 12)
  const marker = join(folder, `complete-${digest}`)
  if (existsSync(marker)) return null
  const guarded = `folder=$1 marker=$2; shift 2\n[ ! -e "$marker" ] || exit 0\n${script}\ntouch "$marker"`
  // Another test run may be installing them at the moment.
  const command = [`${folder}.lock`, 'sh', '-ec', guarded, 'sh', folder, marker, ...args]
  const made = spawnSync('flock', command, { encoding: 'utf8', timeout: INSTALL_MS_MAX })
  if (made.status === 0) return null
  return `cannot install into ${folder}: ${made.error?.message ?? made.stderr.trim().slice(-300)}`
}

/**
 * The applications that Debian has, and their clients: some minutes and 1.7 GB.
 * @returns why they are missing, or null
 */
export function ensureDebianApplications(): string | null {
  return ensureDebianRoot(DEBIAN_ROOT, DEBIAN_PACKAGES)
}

/** PostgreSQL and dnsmasq, with psql and dig. @returns why they are missing, or null */
export function ensureStreamApplications(): string | null {
  return ensureDebianRoot(STREAM_ROOT, [STREAM_PACKAGES])
}

function ensureDebianRoot(folder: string, packages: readonly string[]): string | null {
  if (process.getuid?.() !== 0) return 'a root file system needs root'
  try {
    nginxOf('trixie')
  } catch (error) {
    return messageOf(error)
  }
  return installOnce(folder, INSTALL_DEBIAN, [join(ROOTS, 'trixie'), ...packages])
}

/** Gitea and MinIO. @returns why they are missing, or null */
export function ensureCondaApplications(): string | null {
  return ensureCondaPackages(CONDA_FOLDER, CONDA_PACKAGES)
}

/** Vue, Vite and VitePress. @returns why they are missing, or null */
export function ensureNpmApplications(): string | null {
  return installOnce(NPM_FOLDER, INSTALL_NPM, NPM_PACKAGES)
}
