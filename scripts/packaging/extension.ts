/** Compiles the SQLite extension with which the time limit of a state machine ends a SQL statement. */

import { execFileSync } from 'node:child_process'
import { renameSync, rmSync } from 'node:fs'
import { INTERRUPT_EXTENSION, PACKAGE_ROOT } from '../../agent/src/lib/os/package-files.ts'
import { messageOf } from '../../agent/src/lib/pure/error-message.ts'

const SOURCE = 'agent/src/machines/process/database/interrupt.c'
const HEADERS = 'node_modules/better-sqlite3/deps/sqlite3'
const FLAGS = ['-shared', '-fPIC', '-pthread', '-O2', '-s', '-Wl,-z,relro,-z,now']

/** @returns why it could not be compiled, or null */
export function compileExtension(): string | null {
  const draft = `${INTERRUPT_EXTENSION}.${process.pid}`
  try {
    execFileSync('cc', [...FLAGS, '-I', HEADERS, '-o', draft, SOURCE], {
      cwd: PACKAGE_ROOT,
      stdio: 'pipe',
    })
    renameSync(draft, INTERRUPT_EXTENSION)
    return null
  } catch (error) {
    rmSync(INTERRUPT_EXTENSION, { force: true })
    return messageOf(error)
  }
}
