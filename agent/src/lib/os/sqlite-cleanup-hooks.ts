/**
 * Detects a build of better-sqlite3 that makes this Node.js abort (nodejs/node issues 65446 and 65262).
 *
 * With the headers of Node.js 24.19 or 26.4 and later, each statement removes a cleanup hook when it is garbage-collected.
 * Node.js 24 before 24.22 and 26 before 26.4 then fail an assertion. scripts/packaging/compile-driver leaves these hooks out.
 */

import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'

/** Major version → the first minor version that can remove the hook. */
const FIXED_IN: Readonly<Record<number, number>> = { 24: 22, 26: 4 }
/** Only a driver with the hooks imports this function. */
const SYMBOL = 'RemoveEnvironmentCleanupHook'

/**
 * @param nodeVersion such as "24.19.0"
 * @param readDriver returns the driver's binary; only called for an affected version
 * @returns the problem and its remedy, or null
 */
export function sqliteDriverProblem(
  nodeVersion: string = process.versions.node,
  readDriver: () => Buffer = readInstalledDriver,
): string | null {
  const [major = 0, minor = 0] = nodeVersion.split('.').map(Number)
  const fixedIn = FIXED_IN[major]
  if (fixedIn === undefined || minor >= fixedIn || !readDriver().includes(SYMBOL)) return null
  return (
    `Node.js ${nodeVersion} aborts at random with this build of better-sqlite3 ("Assertion failed: (env) != nullptr"). ` +
    `Update Node.js to ${major}.${fixedIn} or later. In a clone of raft-nginx, scripts/setup.sh compiles a driver that works`
  )
}

/** Empty if the binary is missing. Loading the driver reports that. */
function readInstalledDriver(): Buffer {
  try {
    const require = createRequire(import.meta.url)
    return readFileSync(require.resolve('better-sqlite3/build/Release/better_sqlite3.node'))
  } catch {
    return Buffer.alloc(0)
  }
}
