/**
 * Ends a SQL statement at the time limit, through the extension in interrupt.c. The function that sets its timer is on a
 * connection of its own. So an author's SQL cannot call the function, and no interrupt can hit the call.
 */
import type Database from 'better-sqlite3'
import { INTERRUPT_EXTENSION } from '../../../lib/os/package-files.ts'
import { openSqlite } from '../../../lib/os/sqlite-driver.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { Interrupt } from '../time-limit.ts'

/** This is null if the extension is missing or does not fit this host; undefined until it is first needed. */
let setTimer: Database.Statement<[number]> | null | undefined
let target: Database.Database | null = null

/** It ends no statement. But with it, a slice still refuses further statements at the limit, before `vm` can strike in the driver. */
const WITHOUT_EXTENSION: Interrupt = { after() {}, cancel() {} }

export function canInterrupt(): boolean {
  if (setTimer === undefined)
    setTimer = parsedOrNull(() => {
      const control = openSqlite(':memory:')
      load(control, 'interrupt_control')
      return control.prepare<[number]>('SELECT interrupt_after(?)').pluck()
    })
  return setTimer !== null
}

/** The result is valid until the next call. */
export function interruptOf(connection: Database.Database): Interrupt {
  if (!canInterrupt()) return WITHOUT_EXTENSION
  if (connection !== target) load(connection, 'interrupt_target')
  target = connection
  return { after: ms => setTimer?.get(ms), cancel: () => setTimer?.get(0) }
}

/** The driver's types lack the second parameter. */
function load(db: { loadExtension(file: string, entry: string): void }, entry: string): void {
  db.loadExtension(INTERRUPT_EXTENSION, entry)
}
