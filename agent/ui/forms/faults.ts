/** Puts the API's errors at the fields that they name. */
import type { FieldError } from '../../src/types/field-errors.ts'
import { capitalize } from '../lib/format.ts'
import type { PlacedField } from './fields.ts'

/** By the path of the field. The path '' has what concerns no single field. */
export type Faults = ReadonlyMap<string, string>

/** @param message the error as a whole, which is shown unless each of its parts has a field */
export function faultsOf(
  message: string,
  errors: readonly FieldError[],
  fields: readonly PlacedField[],
): Faults {
  const faults = new Map<string, string>()
  if (errors.length === 0) faults.set('', capitalize(message))
  for (const error of errors) {
    const field = fieldOf(error, fields)
    if (field === undefined) {
      faults.set('', capitalize(message))
      continue
    }
    const text = withEntryName(error, field)
    const earlier = faults.get(field.path)
    faults.set(field.path, earlier === undefined ? capitalize(text) : `${earlier}; ${text}`)
  }
  return faults
}

/** The innermost field around the error's, or else the first field within it. */
function fieldOf({ field }: FieldError, fields: readonly PlacedField[]): PlacedField | undefined {
  return (
    fields.findLast(({ path }) => `${field}.`.startsWith(`${path}.`)) ??
    fields.find(({ path }) => path.startsWith(`${field}.`))
  )
}

/** One field has all entries of a map, such as the headers. */
function withEntryName({ field, message }: FieldError, { path, value }: PlacedField): string {
  const name = field.startsWith(`${path}.`) && !Array.isArray(value) && field.slice(path.length + 1)
  return name ? `"${name}": ${message}` : message
}
