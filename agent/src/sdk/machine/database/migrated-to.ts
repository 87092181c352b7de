/** Finds up to which migration the file of `--from` already is, by `--migrated-to` or by the table of another migration tool. */

import { hash } from 'node:crypto'
import type Driver from 'better-sqlite3'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { namesText } from '../../../lib/pure/format.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { quote } from '../bad-value.ts'
import { isJsonImport } from './json-import.ts'
import {
  compareHistory,
  type HistoryOptions,
  hasHistory,
  replaceHistory,
} from './migration-history.ts'
import { dropTemporary } from './migration-run.ts'
import { labelOf, labelOfAll, type MigrationStep, withPath } from './migration-step.ts'
import type { Session } from './session.ts'
import { forMigration, statementsOf } from './sql-rules.ts'
import { withScratchDatabase } from './stored-schema.ts'
import { OWN_TABLES } from './table-watch.ts'

const COLUMNS = `SELECT t.name || '.' || c.name, t.name
  FROM (${OWN_TABLES} AND rootpage > 0) AS t, pragma_table_xinfo(t.name, 'main') AS c`
const CHECK = 'check --migrated-to'
const SQUASHED =
  "the export's own list of migrations is replaced. To go back to an earlier version of the state machine, give it the present migrations"

const UNKNOWN =
  ' in the imported file. If the file has had such a migration already, values would be lost or wrong: name the last one that it has had with --migrated-to'
const UNKNOWN_HINT =
  'If the imported file has had migrations already, or you have squashed them, name the last one that it has had with --migrated-to'

/** What is known of the migrations that an imported file has had. */
interface ImportedPast {
  /** Names the migrations that are taken as done, if any are. */
  readonly label?: string
  /** Why the file may have had the other migrations too. See `LossGuard`. */
  readonly doubt: string | null
  readonly warnings: readonly string[]
  /** These may name the cause of a failure, after which the operator gets no warnings. */
  readonly hints: readonly string[]
}

const NO_PAST: ImportedPast = { doubt: null, warnings: [], hints: [] }

/** Records the migrations that the file has had, unless it is an export that lists them. @param name of `--migrated-to` */
export function adoptPast(
  session: Session,
  steps: readonly MigrationStep[],
  name: string | undefined,
  options: HistoryOptions,
): ImportedPast {
  const { connection } = session
  const isJson = isJsonImport(connection)
  if (isJson && name !== undefined)
    throw new Error('--migrated-to is for a SQLite file; JSON needs all migrations')
  const isExport = hasHistory(session)
  const ofTool = isExport ? null : toolHistoryOf(connection, steps)
  const last = name === undefined ? ofTool?.last : stepNamed(steps, name)
  if (last === undefined) return isJson ? NO_PAST : unnamedPast(session, isExport)
  const done = steps.slice(0, last.number)
  const { isReplaced, repeated = ofTool?.last } = compareHistory(session, steps, done.length)
  if (repeated !== undefined && repeated.number > last.number && !options.force)
    throw new Error(
      `--migrated-to ${quote(name ?? '')}: the ${isExport ? 'export' : 'file'} has also had ${labelOf(repeated)}. Name that migration, or add --force to run it again`,
    )
  replaceHistory(session, done, options)
  const misfits = schemaWarnings(connection, done)
  const warnings = isReplaced ? [...misfits, SQUASHED] : misfits
  const source = name === undefined ? `, as the file's table ${ofTool?.table} says` : ''
  const misfit = misfits.find(text => text.startsWith(CHECK))
  return {
    label: labelOfAll(done) + source,
    doubt: misfit === undefined ? null : ` in the imported file; ${misfit}`,
    warnings,
    hints: warnings,
  }
}

function unnamedPast(session: Session, isExport: boolean): ImportedPast {
  if (session.sql(OWN_TABLES).raw().get() === undefined) return NO_PAST
  return { doubt: isExport ? null : UNKNOWN, warnings: [], hints: [UNKNOWN_HINT] }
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
      `${option}: there is no such migration. Give the name of a file or subfolder, or a position; the state machine has ${labelOfAll(steps)}`,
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
      `${CHECK}: the migrations up to it create columns that the file lacks: ${namesText(missing)}`,
    )
  if (further.length > 0)
    warnings.push(
      `${CHECK}: the file has columns that the migrations up to it do not create: ${namesText(further)}`,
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

/** golang-migrate keeps only the last version. */
const LAST_ONLY = 'SELECT version FROM schema_migrations WHERE NOT dirty'
/** Each query gives the name, the version or the SHA-256 of each migration that has succeeded. */
const QUERIES = [
  'SELECT name FROM d1_migrations',
  'SELECT hash FROM __drizzle_migrations',
  'SELECT migration_name FROM _prisma_migrations WHERE finished_at NOT NULL AND rolled_back_at IS NULL',
  LAST_ONLY,
  // dbmate
  `SELECT version FROM schema_migrations
   WHERE NOT EXISTS (SELECT 1 FROM pragma_table_info('schema_migrations') WHERE name = 'dirty')`,
  `SELECT version_id FROM goose_db_version
   WHERE version_id > 0 AND is_applied AND id IN (SELECT max(id) FROM goose_db_version GROUP BY version_id)`,
  // sql-migrate
  'SELECT id FROM gorp_migrations',
  "SELECT script FROM flyway_schema_history WHERE success AND type = 'SQL'",
  'SELECT version FROM _sqlx_migrations WHERE success',
  'SELECT version FROM __diesel_schema_migrations',
  'SELECT version FROM atlas_schema_revisions WHERE applied = total',
  // node-sqlite
  'SELECT id FROM migrations WHERE up NOT NULL AND down NOT NULL',
]

interface ToolHistory {
  readonly table: string
  /** The file has had exactly the migrations up to this one. */
  readonly last: MigrationStep
}

/** Returns null unless exactly one tool's table lists the first of these migrations, and no others. */
export function toolHistoryOf(
  connection: Driver.Database,
  steps: readonly MigrationStep[],
): ToolHistory | null {
  const [found, other] = QUERIES.flatMap(query => {
    const read = () => connection.prepare(query).pluck().safeIntegers().all()
    const matches = (parsedOrNull(read) ?? []).map(entry => stepsOf(String(entry), steps))
    if (matches.some(match => match.length !== 1)) return []
    const numbers = new Set(matches.flat().map(step => step.number))
    const last = steps.findLast(step => numbers.has(step.number))
    if (last === undefined || (numbers.size < last.number && query !== LAST_ONLY)) return []
    return { table: /FROM (\w+)/.exec(query)?.[1] ?? '', last }
  })
  return other === undefined ? (found ?? null) : null
}

function stepsOf(entry: string, steps: readonly MigrationStep[]): MigrationStep[] {
  if (/^[\da-f]{64}$/.test(entry))
    return steps.filter(({ body }) => typeof body === 'string' && hash('sha256', body) === entry)
  if (!/^\d+$/.test(entry)) return withPath(steps, entry)
  return steps.filter(({ file }) => {
    // Diesel writes a date with hyphens into the name, and without them into its table.
    const version = /^\D*(\d{4}-\d\d-\d\d-[\d-]+|\d+)/.exec(file ?? '')?.[1]
    return version !== undefined && BigInt(version.replaceAll('-', '')) === BigInt(entry)
  })
}
