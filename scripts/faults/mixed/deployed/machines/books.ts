/** What the state machine in database.ts shares with the checks and the faults. */

export const PAYERS = 200
export const OPENING_BALANCE = 1_000_000
/** The balance of an account that no transfer touches. SQLite stores it as six bytes, which can be found in the file. */
export const DORMANT_BALANCE = 0x5a_c3_96_e1_78_2d
export const TOTAL = PAYERS * OPENING_BALANCE + DORMANT_BALANCE
/** A text on a page of its own, which only the last check reads. */
export const ARCHIVED = 'This text is written once.'

/** The result of the query `audit`. Each state of the database must pass it. */
export interface Audit {
  /** of all balances */
  readonly sum: number
  /** accounts whose balance does not follow from the transfers */
  readonly unexplained: number
  readonly timersDone: number
  /** those that had more than one effect, or one although they were cancelled or rolled back */
  readonly timersExtra: number
  /** when the first timer without an effect is due, Unix ms */
  readonly nextDueMs: number | null
  /** of the code that has answered */
  readonly version: number
  /** the version of each migration that has run, in their order */
  readonly migrated: readonly number[]
}

/** The response of the route `GET /order`. */
export interface Receipt {
  /** Its query before the first command has found the order that the client has named, if any. */
  readonly sawEarlier: boolean
  /** Its query after the first command has found that command's row. */
  readonly sawOwn: boolean
}

/** The rows that the two commands of that route store. */
export function stepsOf(order: string): readonly [ordered: string, paid: string] {
  return [`${order} ordered`, `${order} paid`]
}
