/**
 * The only file that loads better-sqlite3, at its first use. So whatever opens no database also runs without the driver.
 *
 * An installation has one of two versions. 13 brings its binaries, and 12 is compiled for one major version of Node.js.
 */

import { existsSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type Driver from 'better-sqlite3'
import { messageOf } from '../pure/error-message.ts'
import { parsedOrNull } from '../pure/parsed-or-null.ts'
import { shellWord } from '../pure/shell-word.ts'

const NAME = 'better-sqlite3'
/** The range in package.json. Other releases have another SQLite, which accepts or computes some statements differently. */
const SUPPORTED = /^(?:12\.11\.\d+|13\.0\.(?:[3-9]|[1-9]\d+))$/
const { napi } = process.versions
/** Version 13 crashes a Node.js without Node-API 10, which came with 22.14. */
export const NODE_RUNS_DRIVER_13: boolean = Number(napi) >= 10

const require = createRequire(import.meta.url)
let loaded: typeof Driver | undefined

/** @throws Error as `loadDriver` does, or SQLite's own */
export function openSqlite(source: string | Buffer, options?: Driver.Options): Driver.Database {
  return new (loadDriver())(source, options)
}

export function isSqliteError(error: unknown): error is InstanceType<Driver.SqliteError> {
  return error instanceof loadDriver().SqliteError
}

/** Such as "3.53.4". */
export function sqliteVersion(): string {
  const db = openSqlite(':memory:')
  try {
    return String(db.prepare('SELECT sqlite_version()').pluck().get())
  } finally {
    db.close()
  }
}

/** @throws Error with the cause and the remedy, if the driver is missing or does not fit this host */
export function loadDriver(): typeof Driver {
  loaded ??= workingDriver()
  return loaded
}

function workingDriver(): typeof Driver {
  const version = parsedOrNull<string>(() => require(`${NAME}/package.json`).version)
  const is13 = version !== null && Number.parseInt(version, 10) >= 13
  const isSupported = SUPPORTED.test(version ?? '')
  const unfit = (problem: string): Error =>
    new Error(
      `the SQLite driver ${NAME} ${problem}. ${remedy(NODE_RUNS_DRIVER_13 && !(is13 && isSupported) ? 13 : 12)}`,
    )

  if (version === null) throw unfit('is not installed')
  if (!isSupported) throw unfit(`${version} is not supported, only 12.11 and 13.0 from 13.0.3 on`)
  if (is13 && !NODE_RUNS_DRIVER_13)
    throw unfit(`${version} needs Node.js 22.14 or later, but this is ${process.version}`)
  const failures: string[] = []
  for (const entry of is13 ? prebuiltEntries() : [NAME]) {
    try {
      const driver: typeof Driver = require(entry)
      // The binary is loaded only now.
      new driver(':memory:').close()
      return driver
    } catch (error) {
      failures.push(messageOf(error))
    }
  }
  const [failure = ''] = failures
  const cause = failure.startsWith('Could not locate the bindings')
    ? 'its install script has not run'
    : failure.replace(/\s+/g, ' ').replace(/\.? Please try re-compiling.*/, '')
  throw unfit(`${version} does not load in Node.js ${process.version}: ${cause}`)
}

/** The main entry of version 13 finds the C library with `process.report`, which waits for all threads and looks up host names. */
function prebuiltEntries(): string[] {
  const systems = process.platform === 'linux' ? ['linux', 'linuxmusl'] : [process.platform]
  return systems.map(system => `${NAME}/${system}-${process.arch}`)
}

/** The commands work with npm 10 to 12, whichever install scripts it blocks. */
function remedy(wanted: 12 | 13): string {
  // This file may be in a user's bundle, where package-files.ts cannot be loaded.
  const root = fileURLToPath(import.meta.url).replace(
    /\/agent\/(?:src|dist)\/(?!.*\/agent\/).*/,
    '',
  )
  const setup = join(root, 'scripts/setup.sh')
  if (existsSync(setup)) return `Run: ${shellWord(setup)}`
  const [, project] = /^(.*)\/node_modules\/[^/]+$/.exec(root) ?? []
  if (project === undefined)
    return 'Install a package of raft-nginx that was built for this system and this Node.js'

  const isGlobal = !existsSync(join(project, 'package.json'))
  const folder = `cd ${shellWord(isGlobal ? root : project)}`
  // If the project required the driver, a later `npm ci` without Python would install nothing at all.
  const saving = isGlobal ? '--no-save --omit=dev' : '--save-optional'
  const install = `${folder} && npm install --ignore-scripts ${saving}`
  return wanted === 13
    ? `Run: ${install} ${NAME}@13.0`
    : `With Python, make and g++ installed, run: ${install} ${NAME}@12.11 && npm --prefix node_modules/${NAME} run install`
}
