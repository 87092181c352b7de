import type Database from 'better-sqlite3'

/**
 * Runs a statement while temporary triggers observe it.
 * @param prefix of the triggers' names. It differs between the calls that may run inside each other
 * @param triggers the text after `CREATE TEMP TRIGGER name`
 */
export function withTriggers<T>(
  db: Database.Database,
  prefix: string,
  triggers: readonly string[],
  execute: () => T,
): T {
  try {
    for (const [at, trigger] of triggers.entries())
      db.exec(`CREATE TEMP TRIGGER ${prefix}_${at} ${trigger}`)
    return execute()
  } finally {
    // After an error of the disk, SQLite may have rolled back the triggers too.
    for (const at of triggers.keys()) db.exec(`DROP TRIGGER IF EXISTS temp.${prefix}_${at}`)
  }
}
