/** Brings a database to the schema of a definition. */
import { foreignKeyCheck } from './foreign-key-check.ts'
import { extendHistory, type HistoryOptions } from './migration-history.ts'
import { labelOf, type MigrationStep } from './migration-step.ts'
import { RESULTS_SCHEMA } from './results.ts'
import type { Session } from './session.ts'
import type { Database } from './sql-types.ts'
import { TIMERS_SCHEMA } from './timers.ts'

export interface Migrated {
  /** How many migrations have run now. */
  readonly applied: number
  readonly warnings: string[]
}

/** Runs all new migrations, or none. */
export function migrate(
  session: Session,
  db: Database,
  steps: readonly MigrationStep[],
  options: HistoryOptions,
): Migrated {
  const { connection } = session
  // With foreign keys, SQLite's way to rebuild a table would delete the rows that refer to it.
  connection.pragma('foreign_keys = OFF')
  try {
    return session.transaction('COMMIT', () => runNew(session, db, steps, options))
  } finally {
    connection.pragma('foreign_keys = ON')
  }
}

function runNew(
  session: Session,
  db: Database,
  steps: readonly MigrationStep[],
  options: HistoryOptions,
): Migrated {
  const { fresh, warnings } = extendHistory(session, steps, options)
  session.connection.exec([RESULTS_SCHEMA, TIMERS_SCHEMA].join(';'))
  if (fresh.length > 0) {
    const bodies = fresh.map(step => step.body)
    const checkForeignKeys = foreignKeyCheck(session, bodies, fresh.length === steps.length)
    for (const step of fresh) run(session, db, step)
    checkForeignKeys()
  }
  return { applied: fresh.length, warnings }
}

function run(session: Session, db: Database, step: MigrationStep): void {
  const { body } = step
  try {
    const result = session.handle('migration', () =>
      typeof body === 'string' ? db.exec(body) : body(db),
    )
    if (result instanceof Promise) result.catch(() => {})
    // A query of Drizzle without run() has this method too, and has done nothing.
    if (typeof (result as PromiseLike<unknown> | null)?.then === 'function')
      throw new TypeError('it must not be async or return a promise')
  } catch (cause) {
    throw new Error(`${labelOf(step)} has failed`, { cause })
  }
}
