// tier: rest

/** What each kind of installation says about a driver that does not fit. npm.process.ts runs the advised commands. */
import { spawnSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { buildSync } from 'esbuild'
import t from 'tap'
import { PACKAGE_ROOT } from '../../../src/lib/os/package-files.ts'
import { temporaryDirectory } from '../../../src/lib/os/temporary-directory.ts'

const LOADER = buildSync({
  entryPoints: [join(PACKAGE_ROOT, 'agent/src/lib/os/sqlite-driver.ts')],
  bundle: true,
  platform: 'node',
  format: 'esm',
  write: false,
}).outputFiles[0].text

const IN_PROJECT = 'node_modules/raft-nginx'
const CRASH = 'process.abort()'
const fails = (message: string) => `throw new Error(${JSON.stringify(message)})`

/** A driver whose entries all have this code. */
function driver(version: string, code: string): Record<string, string> {
  const entries = ['index', `linux-${process.arch}`, `linuxmusl-${process.arch}`]
  return Object.fromEntries([
    ['node_modules/better-sqlite3/package.json', JSON.stringify({ version })],
    ...entries.map(entry => [`node_modules/better-sqlite3/${entry}.js`, code]),
  ])
}

/** @param root where raft-nginx is among the files */
function messageOf(root: string, napi: number, files: Record<string, string>): string {
  const folder = temporaryDirectory()
  const loader = join(root, 'agent/dist/chunks/loader.mjs')
  for (const [name, text] of Object.entries({ ...files, [loader]: LOADER })) {
    mkdirSync(dirname(join(folder, name)), { recursive: true })
    writeFileSync(join(folder, name), text)
  }
  const script = `Object.defineProperty(process.versions, 'napi', { value: '${napi}' })
    import('./${loader}').then(({ loadDriver }) => loadDriver()).catch(error => console.log(error.message))`
  const { stdout } = spawnSync(process.execPath, ['-e', script], { cwd: folder, encoding: 'utf8' })
  return stdout.trimEnd().replaceAll(folder, '/here').replaceAll(process.version, 'vX')
}

const COMPILE = 'better-sqlite3@12.11 && npm --prefix node_modules/better-sqlite3 run install'
const INSTALL = 'cd /here && npm install --ignore-scripts --save-optional'
const TO_12 = `With Python, make and g++ installed, run: ${INSTALL} ${COMPILE}`
const TO_13 = `Run: ${INSTALL} better-sqlite3@13.0`

t.test('the message has the cause, and the version that fits', async t => {
  const notBuilt = driver('12.11.1', fails('Could not locate the bindings file. Tried:\n → a'))
  const otherNode = driver(
    '12.11.1',
    fails('It has\nNODE_MODULE_VERSION 115. Please try re-compiling\nit.'),
  )
  const oldLibrary = driver('13.0.3', fails('GLIBC_2.34 not found'))
  for (const [napi, files, message] of [
    [9, {}, `is not installed. ${TO_12}`],
    [10, {}, `is not installed. ${TO_13}`],
    [9, driver('13.0.3', CRASH), `13.0.3 needs Node.js 22.14 or later, but this is vX. ${TO_12}`],
    [9, notBuilt, `12.11.1 does not load in Node.js vX: its install script has not run. ${TO_12}`],
    [
      10,
      otherNode,
      `12.11.1 does not load in Node.js vX: It has NODE_MODULE_VERSION 115. ${TO_13}`,
    ],
    ...['11.10.0', '12.8.0', '12.12.0', '13.0.1', '13.1.1', '14.0.3'].flatMap(version => {
      const problem = `${version} is not supported, only 12.11 and 13.0 from 13.0.3 on`
      return [
        [9, driver(version, CRASH), `${problem}. ${TO_12}`],
        [10, driver(version, CRASH), `${problem}. ${TO_13}`],
      ]
    }),
    [10, oldLibrary, `13.0.3 does not load in Node.js vX: GLIBC_2.34 not found. ${TO_12}`],
  ] as const) {
    const said = messageOf(IN_PROJECT, napi, { ...files, 'package.json': '{}' })
    t.equal(said, `the SQLite driver better-sqlite3 ${message}`)
  }
})

t.test('the remedy suits the installation', async t => {
  const remedyOf = (root: string, files = {}) =>
    messageOf(root, 10, files).replace(/.*?installed\. /, '')
  t.equal(
    remedyOf('my clone', { 'my clone/scripts/setup.sh': '' }),
    "Run: '/here/my clone/scripts/setup.sh'",
  )
  t.equal(
    remedyOf(`lib/${IN_PROJECT}`),
    `Run: cd /here/lib/${IN_PROJECT} && npm install --ignore-scripts --no-save --omit=dev better-sqlite3@13.0`,
  )
  t.equal(
    remedyOf('usr/lib/raft-nginx'),
    'Install a package of raft-nginx that was built for this system and this Node.js',
  )
})
