// tier: long
// runs: network

/** `npm pack` of sources without the bundle and the scripts for nginx, then `npm install -g` of the file. */

import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { VERSION } from '../../src/shared/os/package-files.ts'
import { temporaryDirectory } from '../cluster/harness.ts'
import { tryDev } from '../store/features/modules/dev-journey.ts'
import { tryInstalledProgram } from './installed-program.ts'

const DRIVER = 'node_modules/better-sqlite3/build/Release/better_sqlite3.node'
const SOURCES = [
  'package.json',
  'package-lock.json',
  '.gitignore',
  'agent',
  'nginx',
  'njs',
  'scripts',
]
const TIMEOUT_MS = 600_000

t.setTimeout(TIMEOUT_MS)

function output(cwd: string, program: string, ...args: string[]): string {
  const env = { ...process.env, npm_config_prefer_offline: 'true', npm_config_audit: 'false' }
  return execFileSync(program, args, { cwd, env, encoding: 'utf8', stdio: 'pipe' }).trim()
}

t.test('the npm package runs outside of the checkout', { timeout: TIMEOUT_MS }, async t => {
  const clone = temporaryDirectory(t)
  const prefix = temporaryDirectory(t)
  // The build tools are borrowed.
  symlinkSync(join(ROOT, 'node_modules'), join(clone, 'node_modules'))
  const filter = (path: string): boolean => !/agent\/dist\/(?!examples).*\.js$/.test(path)
  for (const name of SOURCES)
    cpSync(join(ROOT, name), join(clone, name), {
      recursive: true,
      preserveTimestamps: true,
      filter,
    })
  output(clone, 'npm', 'pack')
  // Without scripts, which could compile SQLite for minutes. The binary of this checkout stands in.
  const file = join(clone, `raft-nginx-${VERSION}.tgz`)
  output(prefix, 'npm', 'install', '-g', '--ignore-scripts', '--prefix', prefix, file)
  const root = join(prefix, 'lib/node_modules/raft-nginx')
  cpSync(join(ROOT, DRIVER), join(root, DRIVER))

  t.equal(output(prefix, join(prefix, 'bin/raft-nginx'), '--version'), VERSION)
  const script =
    "import('raft-nginx/machine').then(module => console.log(typeof module.Divergence))"
  t.equal(
    output(join(prefix, 'lib'), process.execPath, '-e', script),
    'function',
    'raft-nginx/machine',
  )
  t.ok(existsSync(join(root, 'agent/dist/machine/author.d.ts')), 'with its types')
  const client = "import('raft-nginx/client').then(module => console.log(typeof module.connect))"
  t.equal(
    output(join(prefix, 'lib'), process.execPath, '-e', client),
    'function',
    'raft-nginx/client',
  )
  t.ok(existsSync(join(root, 'agent/dist/client/client.d.ts')), 'with its types')
  t.notOk(existsSync(join(root, 'node_modules/@aws-sdk')), 'bundled libraries are not installed')
  await tryInstalledProgram(t, root)
  await tryDev(t, join(prefix, 'bin/raft-nginx'))
})
