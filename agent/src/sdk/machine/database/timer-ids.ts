/**
 * Derives the ids of the timers that another timer, their parent, schedules. If a restore makes the parent run again, they get
 * the same ids, by which a receiver recognizes the repetition. So the derivation never changes.
 *
 * An id follows from the parent's id, the new timer's name and arguments, and the occurrence: how often the parent has
 * scheduled that name with those arguments. Without a restore, no id is given out twice.
 */
import { hash, randomUUID } from 'node:crypto'
import type { Session } from './session.ts'

/** @param args JSON */
export type NewTimerId = (name: string, args: string | null) => string

/** The table is created on first use. Without a rowid, an INSERT leaves the author's `last_insert_rowid()` as it was. */
const OCCURRENCES_SCHEMA = `CREATE TABLE _raft_occurrences (
  parent TEXT, call BLOB, count INTEGER NOT NULL, PRIMARY KEY (parent, call)) WITHOUT ROWID;
CREATE TRIGGER _raft_end_timer AFTER DELETE ON _raft_timers BEGIN
  DELETE FROM _raft_occurrences WHERE parent = old.id;
END`
const HAS_SCHEMA = "SELECT 1 FROM sqlite_schema WHERE name = '_raft_occurrences'"
const COUNT = `INSERT INTO _raft_occurrences SELECT id, ?, 1 FROM _raft_timers WHERE id = ?
  ON CONFLICT DO UPDATE SET count = count + 1 RETURNING count`

/** The command of a request has no parent, so its timers get random ids. */
export const randomIds: NewTimerId = () => randomUUID()

/** Derives ids for one attempt of a timer's command. The counts can stay in memory, because only one attempt is ever committed. */
export function idsOfCommand(parent: string): NewTimerId {
  const counts = new Map<string, number>()
  return (name, args) => {
    const call = digestOf([name, args]).toString('hex')
    const occurrence = (counts.get(call) ?? 0) + 1
    counts.set(call, occurrence)
    return uuidOf(['command', parent, name, args, occurrence])
  }
}

/** Derives ids for the commands that an action calls. Each attempt may commit some, so the counts are stored until the action ends. */
export function idsOfAction(session: Session, parent: string): NewTimerId {
  return (name, args) => {
    // `rewrite` must see each change of the schema, since a rollback makes SQLite forget the rewritten defaults and views.
    if (session.sql(HAS_SCHEMA).get() === undefined)
      session.connection.exec(session.rewrite(OCCURRENCES_SCHEMA))
    const call = digestOf([name, args])
    const occurrence = session.sql<number>(COUNT).pluck().get(call, parent)
    // An action that was cancelled may still run, but its counts are gone.
    if (occurrence === undefined) return randomUUID()
    return uuidOf(['action', parent, name, args, occurrence])
  }
}

function digestOf(parts: readonly unknown[]): Buffer {
  return hash('sha256', JSON.stringify(parts), 'buffer').subarray(0, 16)
}

/** The id has the version and variant bits of a random UUID, like all other ids of timers, because a receiver may check them. */
function uuidOf(parts: readonly unknown[]): string {
  return uuidText(digestOf(parts), 4)
}

/** Sets the version and the variant in these 16 bytes, and formats them (RFC 9562). Stored batches and timers depend on it. */
export function uuidText(bytes: Buffer, version: number): string {
  bytes.writeUInt8((bytes.readUInt8(6) & 0x0f) | (version << 4), 6)
  bytes.writeUInt8((bytes.readUInt8(8) & 0x3f) | 0x80, 8)
  return bytes.toString('hex').replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-')
}
