// tier: long
// runs: network, calm, an-hour

/**
 * Runs the tests of modules, and others that depend much on Node.js, with its newest LTS version, from conda-forge. They run in
 * a copy of this checkout that has its own database driver. `TEST_NODE=/path/to/bin/node` tests another installation.
 */

import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, readdirSync, readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { ensureCondaPackages } from '../../../scripts/lib/conda.ts'
import { ROOT } from '../../../scripts/lib/layout.ts'
import { ROOTS } from '../../../scripts/lib/matrix.ts'
import { environmentOf, installDriver } from '../../../scripts/lib/other-drivers.ts'
import { NODE_LTS } from '../../../scripts/packaging/node-binary.ts'
import { isProcessTest, testFiles } from '../../../scripts/testing/selection.ts'
import { temporaryDirectory } from '../cluster/harness.ts'

const MODULES = 'agent/test/modules/'
const JOURNEYS = 'attackers bugs culprits database dev losses other-hono versions visitors'
const isUnitTestOfModules = (file: string): boolean =>
  !isProcessTest(file) && (file.startsWith(MODULES) || file.startsWith('agent/test/machine/'))

const FILES = [
  // These use Node's undocumented fields and V8's flags.
  'agent/test/shared/os/direct-io.test.ts',
  'agent/test/shared/os/early-optimization.test.ts',
  'agent/test/shared/os/heap-growth.test.ts',
  'agent/test/shared/os/host-memory.test.ts',
  'agent/test/shared/os/trusted-roots.test.ts',
  'agent/test/store/http/fast-connection.test.ts',
  // These extend Node's HTTP client.
  'agent/test/framework/platform/agent-client.test.ts',
  'agent/test/framework/platform/kept-connections.test.ts',
  // Files, the driver, worker threads and child processes.
  'agent/test/store/log/log-store.test.ts',
  'agent/test/store/engines/sqlite/restore.test.ts',
  'agent/test/store/engines/sqlite/checkpointer.test.ts',
  'agent/test/store/engines/sql/sql.test.ts',
  'agent/test/store/engines/plugin/failures.test.ts',
  // OpenSSL.
  'agent/test/store/peers/tls-transport.test.ts',
  // Whole clusters.
  'agent/test/cluster/snapshots.process.ts',
  // Modules use vm, async_hooks, a sandbox and a SQLite extension.
  ...testFiles().filter(isUnitTestOfModules),
  ...JOURNEYS.split(' ').map(name => `${MODULES}${name}.process.ts`),
]
const PARTS = [
  'package.json',
  'CHANGELOG.md',
  'agent',
  'njs',
  'nginx',
  'scripts',
  'build/njs',
  'build/qjs',
]
const DRIVER = 'better-sqlite3'
const TIMEOUT_MS = 55 * 60_000

/** This script aborts Node.js if the SQLite driver has the faulty cleanup hooks: see agent/src/shared/os/sqlite-driver.ts. */
const COLLECT_STATEMENTS = `const db = require('${DRIVER}')(':memory:')
let garbage = []
for (let count = 0; count < 3_000_000; count++) {
  if (count < 20_000) db.prepare('SELECT 1')
  if (garbage.push({ count }) > 1000) garbage = []
}
console.log('collected')`

t.setTimeout(TIMEOUT_MS)

const { TEST_NODE } = process.env
const folder = join(ROOTS, `node-${NODE_LTS}`)
const whyMissing = TEST_NODE ? null : ensureCondaPackages(folder, `nodejs=${NODE_LTS}`)

/** Copies the sources and the build, and links every package but the driver. */
function copyCheckout(target: string): void {
  for (const part of PARTS) cpSync(join(ROOT, part), join(target, part), { recursive: true })
  mkdirSync(join(target, 'node_modules'))
  for (const name of readdirSync(join(ROOT, 'node_modules'))) {
    if (name === DRIVER) continue
    symlinkSync(join(ROOT, 'node_modules', name), join(target, 'node_modules', name))
  }
}

function driverVersion(): string {
  const manifest = readFileSync(join(ROOT, 'node_modules', DRIVER, 'package.json'), 'utf8')
  return (JSON.parse(manifest) as { version: string }).version
}

t.test('another Node.js', { skip: whyMissing ?? false, timeout: TIMEOUT_MS }, async t => {
  const path = TEST_NODE || join(folder, 'bin/node')
  const version = execFileSync(path, ['-p', 'process.versions.node'], { encoding: 'utf8' }).trim()
  const cwd = temporaryDirectory(t)
  copyCheckout(cwd)
  installDriver(cwd, driverVersion(), { path, version })
  const env = {
    ...environmentOf({ path, version }),
    TEST_SHORT: '1',
    TAP_TIMEOUT: `${TIMEOUT_MS / 1000}`,
  }

  const output = execFileSync(path, ['-e', COLLECT_STATEMENTS], { cwd, env, encoding: 'utf8' })
  t.equal(output, 'collected\n', `Node.js ${version} garbage-collects statements`)
  for (const file of FILES) {
    // tap sets NODE_OPTIONS to measure coverage. V8 then frees no function, and optimizes less than it does for users.
    const command = ['-u', 'NODE_OPTIONS', path, '--import', 'tsx', file]
    await t.spawn('env', command, { cwd, env, timeout: TIMEOUT_MS }, file)
  }
})
