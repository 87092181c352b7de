/** Compares two JSON schemas by their meaning: wording, order and the use of `$ref` do not matter. */

/** The keywords that count. `parameters`, `returns` and `arguments` describe TypeScript's functions and generic types. */
export interface Schema {
  readonly $ref?: string
  readonly $defs?: Readonly<Record<string, Schema>>
  readonly type?: string | readonly string[]
  readonly const?: unknown
  readonly enum?: readonly unknown[]
  readonly default?: unknown
  readonly anyOf?: readonly Schema[]
  readonly oneOf?: readonly Schema[]
  readonly allOf?: readonly Schema[]
  readonly properties?: Readonly<Record<string, Schema>>
  readonly required?: readonly string[]
  readonly additionalProperties?: Schema | boolean
  readonly items?: Schema
  readonly pattern?: string
  readonly format?: string
  readonly parameters?: Schema
  readonly returns?: Schema
  readonly arguments?: readonly Schema[]
}

/** `input`: users send such values, so the schema may accept more. `output`: users read them, so it may have more fields. */
export type Direction = 'input' | 'output'

export interface Comparison {
  /** the documents in which `$ref` is resolved */
  readonly roots: { readonly released: object; readonly today: object }
  readonly direction: Direction
  /** begins each message */
  readonly path: string
  /** the pairs of references that are being compared, so that recursive schemas end */
  readonly open?: readonly string[]
}

const LOWER_BOUNDS = ['minimum', 'exclusiveMinimum', 'minLength', 'minItems', 'minProperties']
const UPPER_BOUNDS = ['maximum', 'exclusiveMaximum', 'maxLength', 'maxItems', 'maxProperties']

/** One line for each thing that has vanished or changed. */
export function compareSchemas(released: Schema, today: Schema, given: Comparison): string[] {
  const { roots, direction, path, open = [] } = given
  const pair = `${direction} ${released.$ref} ${today.$ref}`
  if (released.$ref !== undefined && open.includes(pair)) return []
  const at = { ...given, open: [...open, pair] }
  const before = resolve(released, roots.released)
  const after = resolve(today, roots.today)
  const olds = alternatives(before, roots.released)
  const news = alternatives(after, roots.today)
  const changes = olds.flatMap(old => {
    const tried = news.filter(one => isSameKind(old, one, direction))
    if (tried.length > 0) return fewest(tried.map(one => compareAlternatives(old, one, at)))
    if (direction === 'output' && old.type === 'null') return []
    return [`${path}: ${nameOf(old)} vanished; now ${news.map(nameOf).join(' or ')}`]
  })
  if (direction === 'output' && changes.length === 0) {
    const types = olds.map(old => ({ ...old, const: undefined }))
    const added = news.filter(one => !types.some(old => isSameKind(old, one, direction)))
    changes.push(...added.map(one => `${path}: may now be ${nameOf(one)}`))
  }
  const was = JSON.stringify(before.default)
  const is = JSON.stringify(after.default)
  if (direction === 'input' && was !== undefined && was !== is) {
    changes.push(`${path}: default ${was} is now ${is ?? 'missing'}`)
  }
  return [...new Set(changes)]
}

/** Follows `$ref`; keywords beside it stay. */
export function resolve<T extends { readonly $ref?: string }>(value: T, root: object): T {
  const { $ref, ...own } = value
  if ($ref === undefined) return value
  let target: unknown = root
  for (const step of $ref.split('/').slice(1)) {
    target = Reflect.get(Object(target), step.replaceAll('~1', '/').replaceAll('~0', '~'))
  }
  if (target === undefined) throw new Error(`${$ref} refers to nothing`)
  return { ...resolve(target as T, root), ...own }
}

/** The schema as a list of schemas with one type or constant each. */
function alternatives(schema: Schema, root: object): Schema[] {
  const { anyOf, oneOf, allOf, enum: values, ...own } = resolve(schema, root)
  if (allOf !== undefined) {
    const parts = allOf.map(part => resolve(part, root))
    return alternatives(parts.reduce(merge, own), root)
  }
  const choices = anyOf ?? oneOf ?? values?.map((value): Schema => ({ const: value }))
  if (choices !== undefined) {
    return choices.flatMap(choice => alternatives(merge(own, resolve(choice, root)), root))
  }
  if (own.const === null) return [{ type: 'null' }]
  if (own.const !== undefined) {
    return [{ ...own, type: Number.isInteger(own.const) ? 'integer' : typeof own.const }]
  }
  return typeof own.type === 'object' ? own.type.map(type => ({ ...own, type })) : [own]
}

function merge(one: Schema, other: Schema): Schema {
  const properties = { ...one.properties, ...other.properties }
  const required = [...(one.required ?? []), ...(other.required ?? [])]
  return { ...one, ...other, properties, required }
}

/** Whether today's alternative can stand for the released one. */
function isSameKind(released: Schema, today: Schema, direction: Direction): boolean {
  const [narrow, wide] = direction === 'input' ? [released, today] : [today, released]
  if (wide.type === undefined) return true
  if (wide.const !== undefined) return wide.const === narrow.const
  return wide.type === narrow.type || (wide.type === 'number' && narrow.type === 'integer')
}

function nameOf({ const: value, type = 'any value' }: Schema): string {
  return value === undefined ? String(type) : JSON.stringify(value)
}

/** The changes against the most similar alternative. */
function fewest(candidates: readonly string[][]): string[] {
  return candidates.reduce((best, each) => (each.length < best.length ? each : best))
}

function compareAlternatives(released: Schema, today: Schema, at: Comparison): string[] {
  const { path, direction } = at
  if (released.type === undefined || today.type === undefined) return []
  const inner = (old: Schema | undefined, now: Schema | undefined, step: string, to = direction) =>
    old === undefined && now === undefined
      ? []
      : compareSchemas(old ?? {}, now ?? {}, { ...at, path: path + step, direction: to })
  const opposite = direction === 'input' ? 'output' : 'input'
  return [
    ...(direction === 'input' ? compareLimits(released, today, path) : []),
    ...compareFields(released, today, at),
    ...inner(released.items, today.items, '[]'),
    ...inner(released.parameters, today.parameters, '(arguments)', opposite),
    ...inner(released.returns, today.returns, '()'),
    ...(released.arguments ?? []).flatMap((old, n) => inner(old, today.arguments?.[n], `<${n}>`)),
  ]
}

function compareLimits(released: Schema, today: Schema, path: string): string[] {
  if (released.const !== undefined) {
    const isRefused = today.pattern && !new RegExp(today.pattern, 'u').test(`${released.const}`)
    return isRefused ? [`${path}: ${nameOf(released)} no longer matches the pattern`] : []
  }
  return [...LOWER_BOUNDS, ...UPPER_BOUNDS, 'pattern', 'format'].flatMap(keyword => {
    const was = Reflect.get(released, keyword)
    const is = Reflect.get(today, keyword)
    if (is === undefined || is === was) return []
    if (typeof was === 'number' && LOWER_BOUNDS.includes(keyword) === is < was) return []
    return [`${path}: ${keyword} ${was ?? 'none'} is now ${is}`]
  })
}

function compareFields(released: Schema, today: Schema, at: Comparison): string[] {
  const { path, direction } = at
  const changes = Object.entries(released.properties ?? {}).flatMap(([name, old]) => {
    const now = today.properties?.[name]
    const field = `${path}.${name}`
    return now ? compareSchemas(old, now, { ...at, path: field }) : [`${field}: vanished`]
  })
  const was = released.required ?? []
  const is = today.required ?? []
  if (direction === 'input') {
    const added = is.filter(name => !was.includes(name))
    changes.push(...added.map(name => `${path}.${name}: is now required`))
  } else {
    const optional = was.filter(name => !is.includes(name) && today.properties?.[name])
    changes.push(...optional.map(name => `${path}.${name}: may now be missing`))
  }
  const old = released.additionalProperties ?? true
  const now = today.additionalProperties ?? true
  if (direction === 'input' && old !== false && now === false) {
    changes.push(`${path}: other fields are now refused`)
  }
  if (typeof old === 'object' && typeof now === 'object') {
    changes.push(...compareSchemas(old, now, { ...at, path: `${path}.*` }))
  }
  return changes
}
