/** The operator's nginx: what it is, which files it reads, and how it is reloaded. */

import { existsSync, realpathSync } from 'node:fs'
import { join } from 'node:path'
import { named, parseDirectives } from '../shared/nginx/config/syntax.ts'
import { findJsModule, runNginx, runNginxAsync } from '../shared/nginx/nginx-binary.ts'
import { NginxControl } from '../shared/nginx/nginx-control.ts'
import { isWithin } from '../store/config/installation-paths.ts'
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
    throw new Error(`${text.trim()} is too old: install nginx 1.22 or later`)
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
  const args = ['-T', '-q', '-c', mainFileOf(host)]
  const { ok, stdout, stderr } = await runNginxAsync(host.nginx, args, TEST_MS)
  if (!ok) {
    const hint = stderr.includes('unknown directive "js_')
      ? `\nBegin nginx.conf with: load_module ${findJsModule(host.nginx)};`
      : ''
    throw new Error(`nginx rejects its configuration:\n${stderr.trim()}${hint}`)
  }
  const heads = [...stdout.matchAll(/^# configuration file (.+):$/gm)]
  return heads.map(([, file = '']) => file).filter(existsSync)
}

/** Whether `file` is one of `files`, under any of its names. */
export function isAmong(file: string, files: readonly string[]): boolean {
  return files.some(each => realpathSync(each) === realpathSync(file))
}

/** Workers belong to group www-data in Debian's nginx, and to nginx in nginx.org's. */
export function workerGroup(host: Host): string {
  return workerGroupIn(bytesAsText(mainFileOf(host)), host.nginx)
}

/** Without a `user` directive, workers have the group that nginx was built with. @param text of nginx.conf */
export function workerGroupIn(text: string, binary = '/usr/sbin/nginx'): string {
  const configured = named(parseDirectives(text), 'user')[0]?.args.at(-1)
  return configured ?? / --group=(\S+)/.exec(runNginx(binary, ['-V']).text)?.[1] ?? 'www-data'
}

function mainDirective(host: Host, name: string): readonly string[] {
  return named(parseDirectives(bytesAsText(mainFileOf(host))), name)[0]?.args ?? []
}

/** Null if nginx does not run. */
export function runningNginx(host: Host): NginxControl | null {
  const { root, nginx: binary } = host
  const paths = { binary, mainFile: mainFileOf(host), prefix: null, pidFile: null }
  const control = new NginxControl(paths)
  const pid = control.masterPid()
  if (pid === null) return null
  // A copy of nginx.conf below --root still names the pid file of the host's own nginx.
  const [pidFile = ''] = mainDirective(host, 'pid')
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
