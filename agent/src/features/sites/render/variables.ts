/** Variables that depend on the options of a site. */
import { hash } from 'node:crypto'
import { directive, map, type Statements } from '../../../compiler/output/directives.ts'
import { type Value, variable, verbatim } from '../../../compiler/output/values.ts'

/** Enough that no site can choose options whose variable has the name of another site's. */
const NAME_DIGITS = 24

/** A `map` that is named after its content, so that sites with equal options share it. */
export function mapped(subject: Value, entries: Statements): Value {
  const content = JSON.stringify([subject.source, entries])
  const name = `rn_m${hash('sha256', content).slice(0, NAME_DIGITS)}`
  return variable(name, [map(subject, name, entries)])
}

/** One for `set`. It is empty until then, and keeps its value in internal redirects and subrequests. */
export function settable(name: string): Value {
  return variable(name, [map('', name, [])])
}

/** The name of a zone for `limit_conn`. A request whose key is empty is not counted. */
export function limitZone(name: string, key: Value, size: string): Value {
  const statements = [directive('limit_conn_zone', key, verbatim(`zone=${name}:${size}`))]
  return { source: name, definitions: [{ name, statements }] }
}
