/** The operator's nginx: what it is, which files it reads, and how it is reloaded. */

import { existsSync, realpathSync } from 'node:fs'
import { join } from 'node:path'
import { filesOfDump } from '../nginx/config/dump.ts'
import { mainArguments } from '../nginx/config-files.ts'
import { testInPlace } from '../nginx/mirrored-test.ts'
import { buildOption, findJsModule, runNginx } from '../nginx/nginx-binary.ts'
import { NginxControl } from '../nginx/nginx-control.ts'
import { isWithin } from '../platform/settings/installation-paths.ts'
import { bytesAsText } from './file-steps.ts'
import type { Host } from './host.ts'
import { actStep, afterUndo, type Step } from './steps.ts'

/** Long, because nginx looks up host names while it tests. */
const TEST_MS = 120_000

export function mainFileOf({ places }: Host): string {
  return join(places.nginx, 'nginx.conf')
}

/** @throws Error if this nginx cannot run the gateway */
export function checkNginx(host: Host): void {
  const { ok, text } = runNginx(host.nginx, ['-v'])
  const version = /nginx\/(\d+)\.(\d+)/.exec(text)
  if (!ok || version === null)
    throw new Error(
      `${host.nginx} is missing or is not nginx: install nginx, or name it with --nginx FILE. A host that should only vote joins with --without-nginx`,
    )
  const [, major = '0', minor = '0'] = version
  if (Number(major) === 1 && Number(minor) < 22)
    throw new Error(
      `${text.trim()} is too old: install nginx 1.22 or later. If your distribution has none, take the packages nginx and nginx-module-njs from https://nginx.org/en/linux_packages.html`,
    )
  if (findJsModule(host.nginx) === null)
    throw new Error(
      "nginx has no njs module: install the package libnginx-mod-http-js for Debian's nginx, or nginx-module-njs for nginx.org's",
    )
  if (!existsSync(mainFileOf(host))) throw new Error(`${mainFileOf(host)} is missing`)
}

/**
 * Tests nginx's configuration.
 * @returns the files that nginx has read, by the names under which they are included
 * @throws Error with the output of nginx if the configuration is invalid
 */
export async function testNginx(host: Host): Promise<string[]> {
  const paths = { binary: host.nginx, mainFile: mainFileOf(host), prefix: null, pidFile: null }
  const { ok, stdout, stderr } = await testInPlace(paths, '-T', TEST_MS)
  if (!ok) {
    const hint = stderr.includes('unknown directive "js_')
      ? `\nBegin nginx.conf with: load_module ${findJsModule(host.nginx)};`
      : ''
    throw new Error(`nginx rejects its configuration:\n${stderr.trim()}${hint}`)
  }
  return [...filesOfDump(stdout).keys()].filter(existsSync)
}

/** Whether `file` is one of `files`, under any of its names. */
export function isAmong(file: string, files: readonly string[]): boolean {
  return files.some(each => realpathSync(each) === realpathSync(file))
}

/** Workers belong to group www-data in Debian's nginx, and to nginx in nginx.org's. A host without nginx gets Debian's. */
export function workerGroup(host: Host): string {
  const mainFile = mainFileOf(host)
  return existsSync(mainFile) ? workerGroupOf(host.nginx, mainFile) : 'www-data'
}

/**
 * Without a `user` directive, workers have the group that nginx was built with. Its default is chosen as in nginx's auto/unix.
 * @param edited texts that are about to replace files, by path
 */
export function workerGroupOf(
  binary: string,
  mainFile: string,
  edited?: ReadonlyMap<string, string>,
): string {
  const configured = mainArguments(mainFile, 'user', edited)?.at(-1)
  if (configured !== undefined) return configured
  const build = runNginx(binary, ['-V']).text
  const user = buildOption(build, 'user') ?? 'nobody'
  const groups = bytesAsText('/etc/group')
  const isNogroup = user === 'nobody' && !/^nobody:/m.test(groups) && /^nogroup:/m.test(groups)
  return buildOption(build, 'group') ?? (isNogroup ? 'nogroup' : user)
}

/** Null if nginx does not run. */
export function runningNginx(host: Host): NginxControl | null {
  const { root, nginx: binary } = host
  const paths = { binary, mainFile: mainFileOf(host), prefix: null, pidFile: null }
  const control = new NginxControl(paths)
  const pid = control.masterPid()
  if (pid === null) return null
  // A copy of nginx.conf below --root still names the pid file of the host's own nginx.
  const [pidFile = ''] = mainArguments(paths.mainFile, 'pid') ?? []
  const isOurs =
    root === '' ||
    isWithin(pidFile, root) ||
    bytesAsText(`/proc/${pid}/cmdline`).includes(` ${root}/`)
  return isOurs ? control : null
}

export interface ReloadSteps {
  /** comes before the changes of nginx's files: it reloads again after they were undone */
  readonly revert: Step
  /** waits until new workers serve */
  readonly reload: Step
}

export function reloadSteps(host: Host, holds: Step['holds']): ReloadSteps {
  let isReloaded = false
  const perform = async () => {
    const result = await runningNginx(host)?.reload()
    if (result?.kind === 'refused') throw new Error(`nginx could not reload:\n${result.message}`)
    isReloaded = true
  }
  const revert = afterUndo(async () => {
    if (!isReloaded) return null
    await perform()
    return 'reload nginx'
  })
  const reload = actStep('reload nginx', perform, holds)
  return {
    revert,
    reload:
      runningNginx(host) === null
        ? { ...reload, leftOut: 'it does not run' }
        : host.policy.guard('reload', 'nginx', reload),
  }
}
