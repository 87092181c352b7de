/** Each list in a rule has its limit, but a site has lists for each path, and a schema cannot pause. So new fields are counted first. */
import { thousands } from '../../../lib/pure/format.ts'

const VALUES_MAX = 25_000
/** The schema of an object may have dozens of fields. */
const VALUES_PER_OBJECT = 10

/** Null unless the fields of a rule, or the spec of a site, are too many to check. */
export function valueCountFault(fields: unknown): string | null {
  const open = [fields]
  for (let count = 0; open.length > 0;) {
    const value = open.pop()
    if (typeof value !== 'object' || value === null) continue
    const inner = Object.values(value)
    count += inner.length + (Array.isArray(value) ? 0 : VALUES_PER_OBJECT)
    if (count > VALUES_MAX)
      return `it has more than ${thousands(VALUES_MAX)} values: shorten its lists`
    open.push(...inner)
  }
  return null
}
