/** Most builds of SQLite take "text" for a string if no column has that name. The driver's build does not. */
import type Driver from 'better-sqlite3'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { quote } from '../bad-value.ts'
import { quoteName } from './sql-rules.ts'
import { withScratchDatabase } from './stored-schema.ts'

export const QUOTES_REMEDY = 'Write strings in single quotes, because double quotes mean a column'

const SQLITE_MESSAGE = /no such column: "(.*)" - should this be a string literal/s
/** Lists the schema's objects in an order in which they can be created. A virtual table has no root page, and creates tables of its own. */
const OBJECTS = `SELECT type, name, tbl_name AS target, sql FROM main.sqlite_schema WHERE sql IS NOT NULL
  ORDER BY type <> 'table', type = 'trigger', rootpage > 0, rowid`

interface SchemaObject {
  readonly type: 'table' | 'index' | 'view' | 'trigger'
  readonly name: string
  /** The table or view of a trigger. */
  readonly target: string
  readonly sql: string
}

export function isDoubleQuoteError(error: unknown): boolean {
  return SQLITE_MESSAGE.test(messageOf(error))
}

/**
 * Names each object of these types that has such a string. Only SQLite can tell a string from a column, so it compiles
 * the objects in an empty database, with one trigger at a time.
 */
export function doubleQuotedStrings(
  connection: Driver.Database,
  types: readonly SchemaObject['type'][],
): string[] {
  const objects = connection.prepare<[], SchemaObject>(OBJECTS).all()
  const suspects = objects.filter(({ type, sql }) => types.includes(type) && sql.includes('"'))
  if (suspects.length === 0) return []
  return withScratchDatabase(connection, scratch => {
    const atCreation = new Map<SchemaObject, string | null>()
    for (const object of objects.filter(({ type }) => type !== 'trigger'))
      atCreation.set(
        object,
        stringIn(object, () => scratch.prepare(object.sql).run()),
      )
    return suspects.flatMap(object => {
      const text = atCreation.get(object) ?? stringAtUse(scratch, object)
      return text === null
        ? []
        : `the ${object.type} ${object.name} has ${quote(text)} in double quotes`
    })
  })
}

/** SQLite looks for the columns of a view or trigger only when a statement uses it. */
function stringAtUse(scratch: Driver.Database, object: SchemaObject): string | null {
  const target = quoteName(object.target)
  if (object.type === 'view')
    return stringIn(object, () => scratch.prepare(`SELECT * FROM ${target}`))
  if (object.type !== 'trigger') return null
  const prepareUpdate = (): unknown => {
    const columns = scratch
      .prepare<[string], string>('SELECT name FROM pragma_table_info(?)')
      .pluck()
    const values = columns.all(object.target).map(name => `${quoteName(name)} = NULL`)
    return scratch.prepare(`UPDATE ${target} SET ${values.join()}`)
  }
  const text =
    stringIn(object, () => scratch.prepare(object.sql).run()) ??
    stringIn(object, () => scratch.prepare(`INSERT INTO ${target} DEFAULT VALUES`)) ??
    stringIn(object, () => scratch.prepare(`DELETE FROM ${target}`)) ??
    stringIn(object, prepareUpdate)
  scratch.exec(`DROP TRIGGER IF EXISTS ${quoteName(object.name)}`)
  return text
}

/** Returns the double-quoted string of this object at which `compile` fails. Other errors do not matter here. */
function stringIn({ sql }: SchemaObject, compile: () => unknown): string | null {
  try {
    compile()
    return null
  } catch (error) {
    const text = SQLITE_MESSAGE.exec(messageOf(error))?.[1]
    return text !== undefined && sql.includes(quoteName(text)) ? text : null
  }
}
