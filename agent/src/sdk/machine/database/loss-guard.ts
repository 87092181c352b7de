/**
 * Judges new migrations by what they do to the data, before they are stored. A migration may drop and change what it likes, unless
 * there is a *doubt* that the author has meant it to run. A database without rows has nothing to lose, and gets only warnings.
 */
import { quote } from '../bad-value.ts'
import { labelOf, type MigrationStep } from './migration-step.ts'
import { Rebuilds } from './rebuilds.ts'
import type { Session } from './session.ts'
import type { SqlStatement } from './sql-rules.ts'
import { TableWatch } from './table-watch.ts'
import { hasUndoName, type UndoComment, undoCommentOf } from './undo-parts.ts'

const LOSSES_SHOWN_MAX = 5

interface Doubt {
  /** Watches the tables that had rows when the doubt began. */
  readonly tables: TableWatch
  /** Follows the description of a change, and names the remedy. */
  readonly reason: string
  /** The doubt ends with this migration. Without it, it lasts until the end of the deployment. */
  readonly step?: MigrationStep
}

export class LossGuard {
  /** The tables as they were before the migrations. */
  readonly original: TableWatch
  readonly #session: Session
  readonly #rebuilds: Rebuilds
  readonly #doubts: Doubt[] = []
  /** The comments that are worth a word even if no row is lost below them. */
  readonly #comments = new Map<MigrationStep, UndoComment>()
  readonly #watchesOriginal: boolean
  /** A comment of the present migration that no statement has passed yet. */
  #comment: UndoComment | null = null

  /** @param importDoubt why an imported file may have had these migrations already, with the remedy */
  constructor(session: Session, importDoubt: string | null, isJson: boolean) {
    this.#session = session
    this.#rebuilds = new Rebuilds(session)
    this.original = new TableWatch(session)
    this.#watchesOriginal = isJson
    if (importDoubt !== null) this.#doubts.push({ tables: this.original, reason: importDoubt })
  }

  beforeMigration(step: MigrationStep): void {
    this.#rebuilds.beforeMigration()
    this.#comment = typeof step.body === 'string' ? undoCommentOf(step.body) : null
    if (this.#comment?.isDestructive || this.#comment?.isHeading)
      this.#comments.set(step, this.#comment)
    if (step.file !== null && hasUndoName(step.file, String(step.body)))
      this.#doubt(
        ', and its name suggests that it undoes another migration. If it does, move it out of the folder; if not, rename it',
        step,
      )
    if (step.skippedBefore !== undefined)
      this.#doubt(
        `, although ${step.skippedBefore} before it does not run. Only .sql files do: rewrite that one in SQL, or move it out of the folder`,
      )
  }

  /** Call it before a statement runs, and its result if the statement has succeeded. */
  watch(step: MigrationStep, statement: SqlStatement, parameters: unknown[]): () => void {
    if (this.#comment !== null && statement.start > this.#comment.start) {
      this.#doubt(belowText(this.#comment, step), step)
      this.#comment = null
    }
    const ends = [
      ...this.#watches(step).map(tables => tables.watch(step, statement, parameters)),
      this.#rebuilds.watch(step, statement),
    ]
    return () => {
      for (const end of ends) end?.()
    }
  }

  afterMigration(step: MigrationStep): void {
    for (const tables of this.#watches(step)) tables.noteReplaced(step)
    this.#rebuilds.afterMigration()
  }

  /** Call it after the last migration. @returns warnings @throws if the migrations lose something, and that is not forced */
  judge(force: boolean): string[] {
    const losses = this.#rebuilds.losses()
    for (const { tables, reason, step } of this.#doubts) {
      const changes = Array.from(tables.changes, ([name, change]) => `${change} ${name}`)
      if (changes.length === 0) continue
      losses.push(changes.slice(0, LOSSES_SHOWN_MAX).join(', and ') + reason)
      if (step !== undefined) this.#comments.delete(step)
    }
    const warnings: string[] = []
    for (const [step, comment] of this.#comments) {
      const list = comment.isHeading ? losses : warnings
      list.push(`${labelOf(step)} has statements${belowText(comment, step)}`)
    }
    const shown = losses.slice(0, LOSSES_SHOWN_MAX)
    if (shown.length === 0 || force || !this.original.hasRows) return [...shown, ...warnings]
    throw new Error(`${shown.join('. Also, ')}. To run the migrations as they are, add --force`)
  }

  #doubt(reason: string, step?: MigrationStep): void {
    if (!this.original.hasRows) return
    this.#doubts.push({ tables: new TableWatch(this.#session), reason, ...(step && { step }) })
  }

  #watches(present: MigrationStep): TableWatch[] {
    const open = this.#doubts.filter(({ step = present }) => step === present)
    return [...open.map(({ tables }) => tables), ...(this.#watchesOriginal ? [this.original] : [])]
  }
}

function belowText({ text, line }: UndoComment, { file }: MigrationStep): string {
  const remedy = file === null ? 'remove that part' : 'write "-- Down" alone on that line'
  return ` below the comment ${quote(text)} in line ${line}, which seems to begin the part that undoes it. If it does, ${remedy}; if not, reword the comment`
}
