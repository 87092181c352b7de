/** Small sites that are built from the `example` of each option in the table. */
import type { Fields } from '../../../src/sites/model/sites/options/option.ts'
import {
  targetsOf,
  VALUE_FIELDS,
  type ValueField,
} from '../../../src/sites/model/sites/options/table.ts'
import type { SiteSpec } from '../../../src/sites/model/sites/site.ts'
import { withValue } from '../../../ui/forms/fields.ts'

export interface Example {
  /** where the option is set */
  readonly level: 'site' | 'path'
  readonly spec: SiteSpec
  /** the same site without the option */
  readonly without: SiteSpec
}

const SERVERS = { to: ['10.0.3.8:80', '10.0.3.9:80'] }

export function examplesOf(field: ValueField): Example[] {
  const { path, option, top } = field
  if (option.target !== undefined) return examplesOfTarget(field)
  const without = surroundingsOf(field)
  const own = withValue(without, path, option.example)
  const ofSite: Example = { level: 'site', spec: own, without }
  const ofPath: Example = { level: 'path', spec: onPath(own), without: onPath(without) }
  if (top.scope === 'site') return [ofSite]
  return top.scope === 'path' ? [ofPath] : [ofSite, ofPath]
}

function onPath(fields: Fields): Fields {
  return { ...SERVERS, paths: [{ path: '/app', ...fields }] }
}

/** The site is compared with one that has no target, which is how a renderer treats a target that it does not know. */
function examplesOfTarget({ path, option, top }: ValueField): Example[] {
  const own = withValue(option.exampleWith ?? {}, path, option.example)
  const onlyPaths: Fields = { paths: [{ path: '/app', ...SERVERS }] }
  const ofSite: Example = { level: 'site', spec: { ...onlyPaths, ...own }, without: onlyPaths }
  const ofPath: Example = { level: 'path', spec: onPath(own), without: onPath(SERVERS) }
  return top.scope === 'path' ? [ofPath] : [ofSite, ofPath]
}

/** What the option needs beside it: a target, the required fields of its object, and its `exampleWith`. */
function surroundingsOf(field: ValueField): Fields {
  const { path, option, parents, top } = field
  let fields: Fields = Object.assign({}, ...[...parents, option].map(each => each.exampleWith))
  for (const other of VALUE_FIELDS) {
    const isTarget = other.path === top.targets?.[0] && targetsOf(fields).length === 0
    const isRequired =
      other.option.isRequired && parents.some(each => each === other.parents.at(-1))
    if (other.path !== path && (isTarget || isRequired))
      fields = withValue(fields, other.path, other.option.example)
  }
  return targetsOf(fields).length > 0 ? fields : { ...SERVERS, ...fields }
}
