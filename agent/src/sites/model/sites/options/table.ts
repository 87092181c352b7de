/** All options of a site, and the views of them that schema, command line, form and inheritance need. */

import { ACCESS } from './access.ts'
import { BACKENDS } from './backends.ts'
import { CACHE } from './cache.ts'
import { CORS } from './cors.ts'
import { DEFAULTS } from './defaults.ts'
import { FILES } from './files.ts'
import { FORWARDING } from './forwarding.ts'
import { HEADER_OPTIONS } from './headers.ts'
import { GATEWAYS, LIFECYCLE } from './lifecycle.ts'
import { LIMITS } from './limits.ts'
import { LISTENERS } from './listeners.ts'
import { MACHINES } from './machines.ts'
import {
  type Fields,
  type ObjectOption,
  type Option,
  type OptionGroup,
  type TopOption,
  type ValueOption,
  valueAt,
} from './option.ts'
import { PHP } from './php.ts'
import { PROXYING } from './proxying.ts'
import { REDIRECTS } from './redirects.ts'
import { ROUTING } from './routing.ts'
import { SHARES } from './shares.ts'
import { STREAMS } from './streams.ts'
import { TLS } from './tls.ts'

/** A new group may stand anywhere. Released options keep their order, because it is that of the stored JSON. */
const GROUP_LIST = [
  TLS,
  LISTENERS,
  STREAMS,
  BACKENDS,
  MACHINES,
  REDIRECTS,
  FILES,
  ROUTING,
  PHP,
  ACCESS,
  HEADER_OPTIONS,
  CORS,
  FORWARDING,
  PROXYING,
  CACHE,
  LIMITS,
  SHARES,
  LIFECYCLE,
  GATEWAYS,
  DEFAULTS,
] as const

type Joined<Groups> = Groups extends readonly [{ readonly options: infer First }, ...infer Rest]
  ? First & Joined<Rest>
  : unknown

export type SiteOptions = Joined<typeof GROUP_LIST>

export const GROUPS: readonly OptionGroup[] = GROUP_LIST

/** By the name of their field. */
export const OPTIONS: ReadonlyMap<string, TopOption> = new Map(
  GROUPS.flatMap(({ options }) => Object.entries(options)),
)

/** An option at any depth. */
export interface Field<Own extends Option = Option> {
  /** in a site or a path, such as `access.service.url` */
  readonly path: string
  readonly option: Own
  /** the outermost option of this path, which has the scope */
  readonly top: TopOption
  /** the objects around it, the outermost first */
  readonly parents: readonly ObjectOption[]
  readonly group: OptionGroup
}

export type ValueField = Field<ValueOption>

function withInner(field: Field): Field[] {
  const { path, option, parents } = field
  if (!('fields' in option)) return [field]
  const inner = Object.entries(option.fields).flatMap(([name, each]) =>
    withInner({ ...field, path: `${path}.${name}`, option: each, parents: [...parents, option] }),
  )
  return [field, ...inner]
}

export const FIELDS: readonly Field[] = GROUPS.flatMap(group =>
  Object.entries(group.options).flatMap(([path, top]) =>
    withInner({ path, option: top, top, parents: [], group }),
  ),
)

export const VALUE_FIELDS: readonly ValueField[] = FIELDS.filter(
  (field): field is ValueField => 'type' in field.option,
)

/** By the name of their flag, without dashes. */
export const FLAGS: ReadonlyMap<string, ValueField> = new Map(
  VALUE_FIELDS.flatMap(field => {
    const name = field.option.flag?.match(/^--([\w-]+)/)?.[1]
    return name === undefined ? [] : [[name, field] as const]
  }),
)

/** The fields that say where requests go. */
export const TARGETS: readonly string[] = VALUE_FIELDS.flatMap(field =>
  field.option.target === undefined ? [] : topNameOf(field),
)

/** The targets that may stand beside `directory`. They get the requests for which it has no file. */
export const AFTER_FILES: readonly string[] = ['to', 'pool']

export function canCombine(one: string, other: string): boolean {
  const pair = [one, other]
  return pair.includes('directory') && pair.some(name => AFTER_FILES.includes(name))
}

/** `access` for `access.service.url`. */
export function topNameOf({ path }: Field): string {
  return path.replace(/\..*/, '')
}

export function targetsOf(location: Fields): string[] {
  return TARGETS.filter(name => location[name] !== undefined)
}

/** The target, and the location's fields that go with it. An option may name one of these among its `targets`, such as `php`. */
export function withOwnFields(target: string, location: Fields): string[] {
  const isOwn = ([name, { targets }]: [string, TopOption]): boolean =>
    location[name] !== undefined && targets?.includes(target) === true
  const own = [...OPTIONS].filter(isOwn).map(([name]) => name)
  return [target, ...own]
}

/** The options that a site or a path sets, with their values. */
export function fieldsSetIn(location: object): (Field & { readonly value: unknown })[] {
  return FIELDS.flatMap(field => {
    const value = valueAt(location, field.path)
    return value === undefined ? [] : { ...field, value }
  })
}

/** A switch for which `off` is the same as no value. An inherited one must be able to say `off` below `on`. */
export function isOffUnlessSet({ option, top }: ValueField): boolean {
  return option.type.kind === 'switch' && option.default !== 'on' && top.scope !== 'inherited'
}
