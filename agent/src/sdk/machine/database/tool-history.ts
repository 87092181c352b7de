/** Reads from an imported file which migrations another tool has run on it. */
import { hash } from 'node:crypto'
import type Driver from 'better-sqlite3'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import { type MigrationStep, withPath } from './migration-step.ts'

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
