import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { decodeText } from '../../../lib/os/files.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { namesText } from '../../../lib/pure/format.ts'
import type { MigrationFile } from '../../../types/machines.ts'
import { legacyHashOf, textIdOf } from './fingerprint.ts'
import { upPartOf } from './undo-parts.ts'

/** Some tools keep a file beside each migration that undoes it. */
const UNDO_FILE = /(?:^|[/.])(?:down|rollback)\.sql$|(?:^|\/)(?:\d+\.undo\.|U\d[\d._]*__)/i
/** Editors leave hidden files behind, which are no migrations. */
const HIDDEN_FILE = /(?:^|\/)\./
/** Tools also take migrations in these languages and formats. */
const OTHER_LANGUAGE =
  /\.(?:[cm]?[jt]s|py|rb|go|rs|php|java|kts?|scala|groovy|clj|edn|cs|exs?|cr|swift|dart|lua|pl|sh|xml|ya?ml|fizz|ddl|sqm|pg?sql)$/i
/** These only list or load the migrations. */
const LOADER_FILE = /(?:^|\/)(?:index|migrations|embed|mod|__init__)\.\w+$|node_modules\//
const SKIPPED_SHOWN_MAX = 3

export interface MigrationFolder {
  /** The list that stands for the folder in the definition. */
  readonly texts: string[]
  readonly files: MigrationFile[]
  readonly warnings: string[]
}

/** The `.sql` files in and below a folder, in the order of their names. A number counts by its value: 2 comes before 10. */
export function readMigrations(folder: string): MigrationFolder {
  const visible = readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter(name => !HIDDEN_FILE.test(name))
    .sort(new Intl.Collator('en', { numeric: true }).compare)
  const names = visible.filter(name => /\.sql$/i.test(name) && !undoesAnother(name, visible))
  if (names.length === 0)
    throw new Error(`the folder of the migrations, ${folder}, has no .sql file`)
  const skipped = visible.filter(name => OTHER_LANGUAGE.test(name) && !LOADER_FILE.test(name))
  const read: MigrationFolder = { texts: [], files: [], warnings: skippedWarnings(skipped) }
  const inOrder = visible.filter(name => names.includes(name) || skipped.includes(name))
  for (const name of names) {
    const before = inOrder[inOrder.indexOf(name) - 1] ?? name
    const { sql, legacySql, warnings } = upPartOf(textOf(folder, name))
    const file = {
      name,
      textId: textIdOf(sql),
      ...(skipped.includes(before) && { skippedBefore: before }),
    }
    read.texts.push(sql)
    read.files.push(sql === legacySql ? file : { ...file, legacyHash: legacyHashOf(legacySql) })
    read.warnings.push(...warnings.map(warning => `${name}:${warning}`))
  }
  return read
}

function textOf(folder: string, name: string): string {
  try {
    return decodeText(readFileSync(join(folder, name)))
  } catch (error) {
    throw new Error(`${name}: ${messageOf(error)}`)
  }
}

function skippedWarnings(skipped: readonly string[]): string[] {
  if (skipped.length === 0) return []

  return [
    `only .sql files run as migrations, so this deployment skips ${namesText(skipped, 0, SKIPPED_SHOWN_MAX)}. Rewrite each migration in SQL, and move other code out of the folder`,
  ]
}

/** `3_vote_down.sql` is a migration, unless there is a `3_vote_up.sql`. */
function undoesAnother(name: string, all: readonly string[]): boolean {
  const up = name.replace(/([-_])down\.sql$/, '$1up.sql')
  return UNDO_FILE.test(name) || (up !== name && all.includes(up))
}
