/** The migrations of a definition, each with what a message needs to name it. */

import type { MigrationFile } from '../../../types/machines.ts'
import { kindOf, quote } from '../bad-value.ts'
import { badDefinition } from '../operations.ts'
import type { Migration } from './definition.ts'
import { textIdOf } from './fingerprint.ts'

export interface MigrationStep {
  /** The migration's position in the list, counted from 1. */
  readonly number: number
  /**
   * The path below the folder of the migrations. It is null if the text is not that of a file, or if the bundle lacks `migrationFiles`.
   */
  readonly file: string | null
  readonly body: Migration
  /** The hash of `legacySql` in undo-parts.ts. It is present only if that text differs from `body`. */
  readonly legacyHash?: string | undefined
  /** See `MigrationFile`. */
  readonly skippedBefore?: string | undefined
}

export function checkedMigrations(
  migrations: unknown,
  files: readonly MigrationFile[] = [],
): readonly MigrationStep[] {
  if (migrations instanceof URL)
    throw badDefinition(
      "the folder of the migrations was not found; write exactly migrations: new URL('./FOLDER', import.meta.url)",
    )
  if (!Array.isArray(migrations))
    throw badDefinition("migrations must be a list, such as ['CREATE TABLE …']")
  // Several files can have the same text.
  const filesByText = new Map<string, MigrationFile[]>()
  for (const file of files)
    filesByText.set(file.textId, [...(filesByText.get(file.textId) ?? []), file])
  return Array.from(migrations, (body, at) => {
    if (typeof body !== 'string' && typeof body !== 'function')
      throw badDefinition(`migration ${at + 1} must be SQL or a function, but is ${kindOf(body)}`)
    const file = typeof body === 'string' ? filesByText.get(textIdOf(body))?.shift() : undefined
    const { name = null, legacyHash, skippedBefore } = file ?? {}
    return { number: at + 1, file: name, body, legacyHash, skippedBefore }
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

/**
 * Finds the migrations that a path names: a file, with or without its ending, or a subfolder. A shell's completion puts the folder of the
 * migrations before it.
 */
export function withPath(steps: readonly MigrationStep[], path: string): MigrationStep[] {
  const parts = path
    .normalize()
    .split(/[/\\]/)
    .filter(part => part !== '')
  for (const at of parts.keys()) {
    const name = parts.slice(at).join('/')
    const found = steps.filter(step => {
      const file = step.file?.normalize() ?? ''
      return (
        file === name ||
        file.replace(/(?:\.up)?\.sql$/i, '') === name ||
        file.startsWith(`${name}/`)
      )
    })
    if (found.length > 0) return found
  }
  return []
}
