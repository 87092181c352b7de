/** An nginx without an agent that serves the sites of a fixture, as it does while its configuration is current. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import type { Test } from 'tap'
import { freePort } from '../../../../njs/test/gateway/mock-cluster.ts'
import { asOnInstalledHost } from '../../../../scripts/lib/installed-nginx.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { PACKAGE_ROOT } from '../../../src/lib/os/package-files.ts'
import { findJsModule } from '../../../src/nginx/nginx-binary.ts'
import { NGINX } from '../../nginx-program.ts'
import { fixtureFiles, ownFiles } from './render-fixture.ts'

/** @param given as in a fixture's file @returns the port for HTTP, and a function that reads the error log */
export async function serveFixture(
  t: Test,
  given: {
    readonly sites: object
    readonly rules: object
    readonly nginx: string
    readonly earlier?: string[]
    readonly settings?: object
    readonly host?: object
  },
): Promise<{ readonly port: number; readonly log: () => string }> {
  const prefix = mkdtempSync(join(tmpdir(), 'fixture-'))
  const port = await freePort()
  const errorLog = join(prefix, 'logs/error.log')
  const main = join(prefix, 'nginx.conf')
  const generated = fixtureFiles({
    ...given,
    sharedMemory: false,
    settings: { http: port, https: await freePort(), address: '127.0.0.1', ...given.settings },
    host: { hasIpv6: false, hasTraffic: false, ...given.host },
  })
  const own = ownFiles({
    listen: `127.0.0.1:${await freePort()}`,
    prefix,
    sites: join(prefix, 'sites'),
    cache: join(prefix, 'cache'),
    bundle: join(PACKAGE_ROOT, 'build/njs/gateway.js'),
    jsModule: findJsModule(NGINX),
    errorLog,
    user: process.getuid?.() === 0 ? 'root' : null,
  })
  const save = (name: string, text: string): void => {
    mkdirSync(dirname(join(prefix, name)), { recursive: true })
    writeFileSync(join(prefix, name), text)
  }
  for (const [name, text] of own)
    save(name, name === 'nginx.conf' ? asOnInstalledHost(text, given.nginx) : text)
  for (const [name, text] of generated) {
    // Any file or directory that exists will do as the marker.
    const current = text
      .replace(/(?<=^js_var \$raft_marker ).*/m, `${main};`)
      .replace(/(?<=^js_var \$raft_current ).*/m, `${prefix};`)
    save(`raft-compiled/${name}`, current.replaceAll('{{dir}}', 'raft-compiled'))
  }
  save('sites/operator.conf', given.nginx)
  for (const folder of ['logs', 'run', 'tmp']) mkdirSync(join(prefix, folder), { recursive: true })
  const nginx = spawn(NGINX, ['-p', prefix, '-e', errorLog, '-c', main, '-g', 'daemon off;'])
  const exited = once(nginx, 'exit')
  t.teardown(async () => {
    nginx.kill()
    await exited
    rmSync(prefix, { recursive: true })
  })
  const log = (): string => readFileSync(errorLog, 'utf8')
  await until('nginx listens', () => {
    if (nginx.exitCode !== null) throw new Error(log())
    return existsSync(join(prefix, 'run/nginx.pid'))
  })
  return { port, log }
}
