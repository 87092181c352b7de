/** Changes the values in a site by what their options declare. */
import type { Fields, Option, ValueOption } from './option.ts'
import { OPTIONS } from './table.ts'
import { isRecord } from './value-types.ts'

type Change = (option: ValueOption, value: unknown) => unknown

/** Reads the values of a file or of the form as the flags read theirs. The site need not be valid. */
export function readValues<Site extends object>(site: Site): Site {
  return mapSite(site, (option, value) => option.type.read(value))
}

function mapSite<Site extends object>(site: Site, change: Change): Site {
  const mapLocation = (location: unknown): unknown =>
    isRecord(location) ? mapFields(location, OPTIONS, change) : location
  const own = mapLocation(site) as Fields
  const { paths } = own
  return (Array.isArray(paths) ? { ...own, paths: paths.map(mapLocation) } : own) as Site
}

function mapFields(fields: Fields, options: ReadonlyMap<string, Option>, change: Change): Fields {
  const changed = (option: Option | undefined, value: unknown): unknown => {
    if (option === undefined || value === undefined) return value
    if ('type' in option) return change(option, value)
    return isRecord(value)
      ? mapFields(value, new Map(Object.entries(option.fields)), change)
      : value
  }
  return Object.fromEntries(
    Object.entries(fields).map(([name, value]) => [name, changed(options.get(name), value)]),
  )
}
