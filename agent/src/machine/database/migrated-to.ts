/** `--migrated-to`: the operator says up to which migration the file of `--from` already is. */
import type Driver from 'better-sqlite3'
import { messageOf } from '../../shared/lib/error-message.ts'
import { namesText } from '../../shared/model/gateways/progress-text.ts'
import { quote } from '../bad-value.ts'
import { OWN_TABLES } from './imported-tables.ts'
import { isJsonImport } from './json-import.ts'
import { compareHistory, type HistoryOptions, replaceHistory } from './migration-history.ts'
import { dropTemporary } from './migration-run.ts'
import { labelOf, labelOfAll, type MigrationStep } from './migration-step.ts'
import { withScratchDatabase } from './scratch-database.ts'
import type { Session } from './session.ts'
import { forMigration, statementsOf } from './sql-rules.ts'

const COLUMNS = `SELECT t.name || '.' || c.name, t.name
  FROM (${OWN_TABLES} AND rootpage > 0) AS t, pragma_table_xinfo(t.name, 'main') AS c`
const SQUASHED =
  "the export's own list of migrations is replaced. To go back to an earlier version of the module, give it the present migrations"

/** Records the migrations up to the named one, in place of those that the file lists. */
export function takeAsDone(
  session: Session,
  steps: readonly MigrationStep[],
  name: string,
  options: HistoryOptions,
): { readonly label: string; readonly warnings: string[] } {
  if (isJsonImport(session.connection))
    throw new Error('--migrated-to is for a SQLite file; JSON needs all migrations')
  const done = steps.slice(0, stepNamed(steps, name).number)
  const { isReplaced, repeated } = compareHistory(session, steps, done.length)
  if (repeated !== undefined && !options.force)
    throw new Error(
      `--migrated-to ${quote(name)}: the export has also had ${labelOf(repeated)}. Name that migration, or add --force to run it again`,
    )
  replaceHistory(session, done, options)
  const warnings = schemaWarnings(session.connection, done)
  if (isReplaced) warnings.push(SQUASHED)
  return { label: labelOfAll(done), warnings }
}

/** @throws unless the name has exactly one meaning */
export function stepNamed(steps: readonly MigrationStep[], name: string): MigrationStep {
  const option = `--migrated-to ${quote(name)}`
  if (name === '0')
    throw new Error(
      `${option}: positions begin at 1. Give a file's name, or leave the option out to run all migrations`,
    )
  const found = /^\d+$/.test(name) ? withNumber(steps, name) : withPath(steps, name)
  const [first, second] = found
  if (first === undefined)
    throw new Error(
      `${option}: there is no such migration. Give the name of a file or subfolder, or a position; the module has ${labelOfAll(steps)}`,
    )
  if (second !== undefined)
    throw new Error(
      `${option} can mean ${labelOf(first)} or ${labelOf(second)}; give the whole name of the file`,
    )
  return first
}

/** Digits may be a position, or the number with which a file's name begins, as in `0003_tags.sql` and `V3__tags.sql`. */
function withNumber(steps: readonly MigrationStep[], digits: string): MigrationStep[] {
  return steps.filter(({ number, file }) => {
    const inName = /^\D*(\d+)/.exec(file ?? '')?.[1]
    return String(number) === digits || (inName !== undefined && BigInt(inName) === BigInt(digits))
  })
}

/**
 * Finds the migrations that a path names: a file, with or without its ending, or a subfolder. A shell's completion puts the folder of the
 * migrations before it.
 */
function withPath(steps: readonly MigrationStep[], path: string): MigrationStep[] {
  const parts = path
    .normalize()
    .split(/[/\\]/)
    .filter(part => part !== '')
  for (const at of parts.keys()) {
    const name = parts.slice(at).join('/')
    const found = steps.filter(step => {
      const file = step.file?.normalize() ?? ''
      return (
        file === name ||
        file.replace(/(?:\.up)?\.sql$/i, '') === name ||
        file.startsWith(`${name}/`)
      )
    })
    if (found.length > 0) return found
  }
  return []
}

/**
 * Compares the file's columns with those that the migrations in `done` create. A difference often shows a wrong `--migrated-to`, with which
 * a migration is left out or runs twice.
 */
function schemaWarnings(connection: Driver.Database, done: readonly MigrationStep[]): string[] {
  return withScratchDatabase(connection, scratch => {
    scratch.exec('PRAGMA foreign_keys = OFF; BEGIN')
    for (const step of done) {
      // A function could have effects outside the database.
      if (typeof step.body !== 'string') return []
      try {
        changeSchema(scratch, step.body)
      } catch (error) {
        return [
          `${labelOf(step)} is taken as done, but would fail on an empty database, as in test(), so the file's columns were not checked: ${messageOf(error)}`,
        ]
      }
    }
    return columnWarnings(columnsOf(scratch), columnsOf(connection))
  })
}

function columnWarnings(expected: Map<string, string>, present: Map<string, string>): string[] {
  const tables = new Set(expected.values())
  const missing = [...expected.keys()].filter(column => !present.has(column))
  // The application may have further tables, such as that of its migration tool.
  const further = [...present].flatMap(([column, table]) =>
    tables.has(table) && !expected.has(column) ? column : [],
  )
  const warnings: string[] = []
  if (missing.length > 0)
    warnings.push(
      `check --migrated-to: the migrations up to it create columns that the file lacks: ${namesText(missing)}`,
    )
  if (further.length > 0)
    warnings.push(
      `check --migrated-to: the file has columns that the migrations up to it do not create: ${namesText(further)}`,
    )
  return warnings
}

/** Checks all statements of a migration, and runs those that concern the schema. */
function changeSchema(scratch: Driver.Database, script: string): void {
  for (const statement of statementsOf(script)) {
    const sql = forMigration(statement)
    if (['create', 'drop', 'alter', 'pragma'].includes(statement.keyword)) scratch.exec(sql)
  }
  dropTemporary(scratch)
}

/** Maps each `table.column` to its table, in lower case. */
function columnsOf(connection: Driver.Database): Map<string, string> {
  const rows = connection.prepare<[], [string, string]>(COLUMNS).raw().all()
  return new Map(rows.map(([column, table]) => [column.toLowerCase(), table.toLowerCase()]))
}
