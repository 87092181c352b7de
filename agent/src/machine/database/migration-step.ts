/** The migrations of a definition, each with what a message needs to name it. */
import { kindOf, quote } from '../bad-value.ts'
import { badDefinition } from '../operations.ts'
import type { Migration } from './definition.ts'

export interface MigrationStep {
  /** Its place in the list, from 1. */
  readonly number: number
  /** Its path below the folder of the migrations. Null if the author has written the list. */
  readonly file: string | null
  readonly body: Migration
}

export function checkedMigrations(migrations: unknown): readonly MigrationStep[] {
  if (migrations instanceof URL)
    throw badDefinition(
      "the folder of the migrations was not found; write exactly migrations: new URL('./FOLDER', import.meta.url)",
    )
  if (!Array.isArray(migrations))
    throw badDefinition("migrations must be a list, such as ['CREATE TABLE …']")
  return Array.from(migrations, (body, at) => {
    if (typeof body !== 'string' && typeof body !== 'function')
      throw badDefinition(`migration ${at + 1} must be SQL or a function, but is ${kindOf(body)}`)
    return { number: at + 1, file: null, body }
  })
}

export function labelOf({ number, file, body }: MigrationStep): string {
  if (file !== null) return `migration ${number} (${file})`
  const start = typeof body === 'string' ? ` (${quote(body.trim().replace(/\s+/g, ' '))})` : ''
  return `migration ${number}${start}`
}

/** Names consecutive migrations. */
export function labelOfAll(steps: readonly MigrationStep[]): string {
  const ends = steps.filter((_, at) => at === 0 || at === steps.length - 1)
  return ends.map(labelOf).join(' to ') || 'no migration'
}
