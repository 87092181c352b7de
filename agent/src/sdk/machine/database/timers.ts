/** The timers of a state machine, as rows of its database. scheduler.ts runs them. */
import type Driver from 'better-sqlite3'
import { pauseAfter } from '../../../lib/pure/backoff.ts'
import { countOf } from '../../../lib/pure/format.ts'
import type { TimerSummary } from '../../../types/machines.ts'
import { checkArguments } from '../../client/arguments.ts'
import { quote } from '../bad-value.ts'
import { jsonText } from '../result.ts'
import type { Session } from './session.ts'
import type { NewTimerId } from './timer-ids.ts'

/** A timer is added through the view, because an INSERT in a trigger leaves the author's `last_insert_rowid()` as it was. */
export const TIMERS_SCHEMA = `CREATE TABLE IF NOT EXISTS _raft_timers (
  id TEXT PRIMARY KEY, name TEXT NOT NULL, lane TEXT NOT NULL, due INTEGER NOT NULL, attempts INTEGER NOT NULL, failed INTEGER NOT NULL, args TEXT);
CREATE INDEX IF NOT EXISTS _raft_timers_due ON _raft_timers (lane, due);
CREATE VIEW IF NOT EXISTS _raft_new_timer AS SELECT id, name, lane, due, args FROM _raft_timers;
CREATE TRIGGER IF NOT EXISTS _raft_add_timer INSTEAD OF INSERT ON _raft_new_timer BEGIN
  INSERT INTO _raft_timers VALUES (new.id, new.name, new.lane, new.due, 0, 0, new.args);
END`

/**
 * How many timers of each lane run at once. Retries have their own lanes, so that they hold up no new timer. Commands are
 * tried again one by one, since one of them may be what has ended the process.
 */
const LANES = { command: 128, 'command-retry': 1, action: 32, 'action-retry': 32 }
type Lane = keyof typeof LANES

const TIMER_ARGUMENTS_BYTES_MAX = 64 * 1024
/** The limit catches a Unix time that is passed as a delay by mistake. */
const DELAY_DAYS_MAX = 3_660
const BACKOFF = { firstMs: 1_000, maxMs: 600_000 }
const NAMES_SHOWN_MAX = 10

export interface Timer {
  readonly id: string
  readonly name: string
  readonly lane: Lane
  readonly due: number
  /** The number of attempts that have begun. */
  readonly attempts: number
  /** The arguments as JSON. */
  readonly args: string | null
}

/** What depends on the command that schedules a timer. */
interface Scheduling {
  readonly nowMs: number
  readonly newId: NewTimerId
}

export const TIMERS_CHOICE =
  'Add --with-timers if this state machine takes the place of the original, or --without-timers for a copy'

export type Running = readonly Pick<Timer, 'id' | 'lane'>[]

const NEXT = `SELECT id, name, lane, due, attempts, args FROM _raft_timers
  WHERE lane = ? AND due <= ? AND id NOT IN (SELECT value FROM json_each(?)) ORDER BY due, rowid LIMIT ?`
const FAIL = `UPDATE _raft_timers
  SET due = ?, failed = 1, lane = CASE lane WHEN 'command' THEN 'command-retry' ELSE lane END WHERE id = ?`
/** A timer counts as overdue if it has not started this long after its time. */
const LATE_MS = 10_000
const LATE = `SELECT count(*) FROM _raft_timers
  WHERE lane IN ('${Object.keys(LANES).join("', '")}') AND due < ? AND id NOT IN (SELECT value FROM json_each(?))`
/** An attempt that ends the process may not have been noted as failed. */
const FAILING = `SELECT name, count(*) AS count, max(attempts) AS attempts
  FROM _raft_timers WHERE lane IN ('command-retry', 'action-retry') AND (failed OR attempts > 2)
  GROUP BY name LIMIT ${NAMES_SHOWN_MAX}`
const DUE = `SELECT name, count(*) AS count FROM _raft_timers WHERE due <= ?
  GROUP BY name ORDER BY count DESC, name`

export class Timers {
  /** A command has added a timer, or cancelled one (Infinity). That may still be undone. */
  onChange: (dueMs: number) => void = () => {}
  readonly #session: Session
  readonly #kindOf: (name: string) => 'command' | 'action' | null

  constructor(session: Session, kindOf: (name: string) => 'command' | 'action' | null) {
    this.#session = session
    this.#kindOf = kindOf
  }

  after({ nowMs, newId }: Scheduling, ms: number, name: string, args: unknown): string {
    this.#session.beforeWrite({ isDelete: false })
    if (!Number.isFinite(ms) || ms > DELAY_DAYS_MAX * 86_400_000)
      throw new RangeError(
        `after: the delay must be a number of milliseconds, up to ${DELAY_DAYS_MAX} days, but is ${ms}`,
      )
    const lane = this.#kindOf(name)
    if (lane === null)
      throw new TypeError(`after: there is no command or action ${quote(String(name))}`)
    if (!this.#session.isLenient) checkArguments(args, 'after: args')
    const json = args === undefined ? null : jsonText(args, 'args')
    if (Buffer.byteLength(json ?? '') > TIMER_ARGUMENTS_BYTES_MAX)
      throw new RangeError(
        `after: the arguments exceed the limit of ${TIMER_ARGUMENTS_BYTES_MAX / 1024} KiB; store them in a table, and pass the row's id`,
      )
    const id = newId(name, json)
    const due = Math.ceil(nowMs + Math.max(0, ms))
    this.#session
      .sql('INSERT INTO _raft_new_timer VALUES (?, ?, ?, ?, ?)')
      .run(id, name, lane, due, json)
    this.onChange(due)
    return id
  }

  cancel(id: string): boolean {
    this.#session.beforeWrite({ isDelete: true })
    this.onChange(Number.POSITIVE_INFINITY)
    return this.remove(id)
  }

  remove(id: string): boolean {
    return this.#session.sql('DELETE FROM _raft_timers WHERE id = ?').run(id).changes > 0
  }

  /** Returns the time at which the next timer is due whose lane has room. */
  nextDue(running: Running): number | null {
    const firsts = this.#startable(running, Number.MAX_SAFE_INTEGER, 1)
    return firsts.length === 0 ? null : Math.min(...firsts.map(({ due }) => due))
  }

  /**
   * Begins an attempt of the timers that are due. The next one is scheduled already, in case that this one ends the process.
   * Only a command's first attempt leaves it in its place, so that a failover or a deployment does not let later ones overtake it.
   */
  claim(running: Running, nowMs: number): Timer[] {
    const update = this.#session.sql(
      'UPDATE _raft_timers SET lane = ?, attempts = ?, due = ? WHERE id = ?',
    )
    return this.#startable(running, nowMs, Number.POSITIVE_INFINITY).map(timer => {
      const attempts = timer.attempts + 1
      const lane: Lane = `${this.#kindOf(timer.name) ?? 'command'}-retry`
      if (timer.lane === 'command' && attempts === 1)
        update.run(timer.lane, attempts, timer.due, timer.id)
      else update.run(lane, attempts, nowMs + pauseAfter(attempts, BACKOFF), timer.id)
      return { ...timer, attempts }
    })
  }

  /** The error is not stored: it may quote a secret, which no export must have. */
  fail({ id, attempts }: Pick<Timer, 'id' | 'attempts'>, nowMs: number): void {
    this.#session.sql(FAIL).run(nowMs + pauseAfter(attempts, BACKOFF), id)
  }

  summary({ running, nowMs }: { running: Running; nowMs: number }): TimerSummary {
    const late = [nowMs - LATE_MS, JSON.stringify(running.map(({ id }) => id))]
    const overdue = this.#session.sql<number>(LATE).pluck()
    return {
      overdue: overdue.get(...late) ?? 0,
      waiting: this.#session.sql<number>('SELECT count(*) FROM _raft_timers').pluck().get() ?? 0,
      failing: this.#session.sql<TimerSummary['failing'][number]>(FAILING).all(),
    }
  }

  /** Warns a deployment of the names that timers wait for, and that this version lacks. */
  warnings(): string[] {
    return this.#session
      .sql<{ name: string; count: number }>(
        'SELECT name, count(*) AS count FROM _raft_timers GROUP BY name',
      )
      .all()
      .filter(({ name }) => this.#kindOf(name) === null)
      .map(
        ({ name, count }) =>
          `this version has no command or action ${name}, for which ${count === 1 ? '1 timer waits' : `${count} timers wait`}. ` +
          'Such timers fail until a version has that name; an empty command discards them',
      )
  }

  /** Warns a deployment from a file of the timers that will start at once. */
  overdueWarnings(nowMs: number): string[] {
    const { total, names } = timersIn(this.#session.connection, nowMs)
    if (total === 0) return []
    return [
      `${total === 1 ? '1 timer is' : `${total} timers are`} overdue in this file (${names}). ` +
        'Overdue timers and actions start at once, with their old ids, even if they have already run since the export',
    ]
  }

  #startable(running: Running, dueBy: number, perLaneMax: number): Timer[] {
    const ids = JSON.stringify(running.map(({ id }) => id))
    return Object.entries(LANES).flatMap(([lane, size]) => {
      const room = size - running.filter(timer => timer.lane === lane).length
      return this.#session.sql<Timer>(NEXT).all(lane, dueBy, ids, Math.min(room, perLaneMax))
    })
  }
}

/** Says which timers an imported file has. Returns null if it has none. */
export function importedTimersText(connection: Driver.Database): string | null {
  const hasTable = connection
    .prepare("SELECT 1 FROM sqlite_schema WHERE name = '_raft_timers'")
    .get()
  if (!hasTable) return null
  const { total, names } = timersIn(connection, Number.MAX_SAFE_INTEGER)
  if (total === 0) return null
  return `the file has ${countOf(total, 'timer')} (${names}), which would also run here`
}

function timersIn(connection: Driver.Database, dueBy: number): { total: number; names: string } {
  const rows = connection.prepare<[number], { name: string; count: number }>(DUE).all(dueBy)
  const names = rows.slice(0, NAMES_SHOWN_MAX).map(({ name, count }) => `${name}: ${count}`)
  if (rows.length > NAMES_SHOWN_MAX) names.push('…')
  return { total: rows.reduce((sum, { count }) => sum + count, 0), names: names.join(', ') }
}
