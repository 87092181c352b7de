/**
 * Counts the pages that the tables of results.ts use. They do not count towards the limit of the database, because keys must be
 * kept even in the smallest one, and a caller could otherwise fill it with commands that change nothing.
 */
import type Driver from 'better-sqlite3'
import type { Session } from './session.ts'

const SCHEMA = `CREATE TABLE IF NOT EXISTS _raft_result_pages (id INTEGER PRIMARY KEY, pages INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS _raft_long_results (
  queue INTEGER, position INTEGER, slot INTEGER NOT NULL, PRIMARY KEY (queue, position)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS _raft_request_counts (
  results TEXT, requests INTEGER, slot INTEGER NOT NULL, PRIMARY KEY (results, requests)) WITHOUT ROWID`
const HAS_SCHEMA = "SELECT 1 FROM sqlite_schema WHERE name = '_raft_request_counts'"
/** The prefix `temp` keeps a table of the author from hiding SQLite's `dbstat`. */
const RECOUNT = `REPLACE INTO _raft_result_pages SELECT 1, count(*) FROM temp.dbstat('main') WHERE name IN (
  SELECT name FROM sqlite_schema WHERE tbl_name IN ('_raft_results', '_raft_visitor_results', '_raft_long_results', '_raft_request_counts'))`
const READ = 'SELECT pages FROM _raft_result_pages'
const ADD = 'UPDATE _raft_result_pages SET pages = pages + ?'

export class ResultSpace {
  readonly #session: Session
  /** The connection that has seen the tables. A batch that is not stored closes it, and may take them along. */
  #activeOn: Driver.Database | null = null

  constructor(session: Session) {
    this.#session = session
  }

  get #isActive(): boolean {
    return this.#activeOn === this.#session.connection
  }

  get pages(): number {
    return this.#isActive ? this.#numberOf(READ) : 0
  }

  /** Creates the tables if a stored database lacks them. Call it outside a transaction, before each command. */
  activate(): void {
    if (this.#isActive) return
    if (this.#session.sql(HAS_SCHEMA).get() === undefined) this.recount()
    this.#activeOn = this.#session.connection
  }

  /**
   * Creates the tables if they are missing, and counts the pages anew, which reads all results. Use it if another program may have changed
   * the file.
   */
  recount(): void {
    const { connection } = this.#session
    this.#session.transaction('COMMIT', () => connection.exec(`${SCHEMA};${RECOUNT}`))
    this.#activeOn = connection
  }

  /** @param change writes to the results and to nothing else */
  track(change: () => void): void {
    const before = this.#usedPages()
    change()
    const added = this.#usedPages() - before
    if (added !== 0) this.#session.sql(ADD).run(added)
  }

  #usedPages(): number {
    return this.#numberOf('PRAGMA page_count') - this.#numberOf('PRAGMA freelist_count')
  }

  #numberOf(sql: string): number {
    return this.#session.sql<number>(sql).pluck().get() ?? 0
  }
}
