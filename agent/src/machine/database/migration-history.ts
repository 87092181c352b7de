/** Records in a database which migrations it has had. Call these functions in the transaction of the migrations. */
import { fingerprintOf } from './fingerprint.ts'
import { labelOf, type MigrationStep } from './migration-step.ts'
import type { Session } from './session.ts'

const SCHEMA =
  'CREATE TABLE IF NOT EXISTS _raft_migrations (number INTEGER PRIMARY KEY, hash TEXT NOT NULL)'
const RECORD = 'REPLACE INTO _raft_migrations VALUES (?, ?)'

export interface HistoryOptions {
  /** Takes a function whose text has changed for the one that has run. */
  readonly force: boolean
}

interface Pending {
  /** The migrations that the caller has to run now. */
  readonly fresh: readonly MigrationStep[]
  readonly warnings: string[]
}

/** Records the new migrations. @throws if the others differ from those that have run */
export function extendHistory(
  session: Session,
  steps: readonly MigrationStep[],
  { force }: HistoryOptions,
): Pending {
  session.connection.exec(SCHEMA)
  const done = session
    .sql<string>('SELECT hash FROM _raft_migrations ORDER BY number')
    .pluck()
    .all()
  for (const [at, step] of steps.entries()) {
    const hash = fingerprintOf(step.body)
    if (hash === done[at]) continue
    if (at < done.length && (!force || typeof step.body === 'string')) throw edited(step)
    session.sql(RECORD).run(step.number, hash)
  }
  if (steps.length >= done.length) return { fresh: steps.slice(done.length), warnings: [] }
  const warning = `the database has had ${done.length} migrations, and this file has ${steps.length}; the newer schema stays`
  return { fresh: [], warnings: [warning] }
}

/** From now on the database counts as having had exactly these migrations, which are the first of a definition. */
export function replaceHistory(
  session: Session,
  steps: readonly MigrationStep[],
  options: HistoryOptions,
): void {
  session.connection.exec(`${SCHEMA}; DELETE FROM _raft_migrations`)
  extendHistory(session, steps, options)
}

/**
 * What `replaceHistory` with the first `count` steps would forget.
 * `repeated` is the last of the other steps that the database has had, and that would run again.
 */
export function compareHistory(
  session: Session,
  steps: readonly MigrationStep[],
  count: number,
): { readonly isReplaced: boolean; readonly repeated: MigrationStep | undefined } {
  session.connection.exec(SCHEMA)
  const hashes = steps.map(step => fingerprintOf(step.body))
  const forgotten = session
    .sql<string>('SELECT hash FROM _raft_migrations ORDER BY number')
    .pluck()
    .all()
    .filter((hash, at) => at >= count || hash !== hashes[at])
  const last = hashes.findLastIndex(hash => forgotten.includes(hash))
  return { isReplaced: forgotten.length > 0, repeated: last >= count ? steps[last] : undefined }
}

function edited(step: MigrationStep): Error {
  const unless =
    typeof step.body === 'string'
      ? ''
      : '. If the function still does the same, deploy with --force'
  return new Error(
    `${labelOf(step)} was edited after it had run; restore it, and add a new migration at the end${unless}`,
  )
}
