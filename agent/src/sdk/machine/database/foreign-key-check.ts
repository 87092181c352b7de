/** Checks foreign keys after migrations. Commands wait for it, so a migration that only adds to the schema reads no other table. */
import { labelOfAll, type MigrationStep } from './migration-step.ts'
import type { Session } from './session.ts'

const KEYS_BY_TABLE = `SELECT t.name, count(*) FROM sqlite_schema AS t, pragma_foreign_key_list(t.name)
  WHERE t.type = 'table' GROUP BY t.name`
const FIRST_ORPHAN = 'SELECT parent FROM pragma_foreign_key_check(?) LIMIT 1'

/** Call it before the migrations, and its result after them. That checks all tables if it is told to, or if rows have changed. */
export function foreignKeyCheck(
  session: Session,
  steps: readonly MigrationStep[],
): (all: boolean) => void {
  const changes = () => session.sql('SELECT total_changes()').pluck().get()
  const keys = () => new Map(session.sql<[string, number]>(KEYS_BY_TABLE).raw().all())
  const before = { changes: changes(), keys: keys() }
  return all => {
    const checksAll = all || changes() !== before.changes
    try {
      for (const [table, count] of keys())
        if (checksAll || count !== before.keys.get(table)) checkTable(session, table)
    } catch (error) {
      const place = steps.length > 0 ? `after ${labelOfAll(steps)}` : 'in the imported file'
      if (error instanceof Error) error.message = `${place}, ${error.message}`
      throw error
    }
  }
}

function checkTable(session: Session, table: string): void {
  const parent = session.sql<string>(FIRST_ORPHAN).pluck().get(table)
  if (parent === undefined) return
  throw new Error(
    `a row of ${table} refers to a missing row of ${parent}. ` +
      'Delete or update such rows in a migration; ON DELETE and ON UPDATE do nothing there',
  )
}
