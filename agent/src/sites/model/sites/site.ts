/**
 * A site, in two forms. `SiteSpec` is what people write: in the API, in a file, on the page. It may name servers. `Site` is the
 * stored rule, in which these have become pools. Missing fields stay missing, so that an export is as short as what was typed.
 * Both schemas are built from the table in `options/`.
 */
import { z } from 'zod'
import { COMMON_FIELDS } from '../rules/kind.ts'
import type { Option, Scope } from './options/option.ts'
import { OPTIONS, type SiteOptions } from './options/table.ts'
import type { ValueType } from './options/value-types.ts'
import { PATH, SCHEMAS } from './schemas.ts'

export { PATH, siteName } from './schemas.ts'

const PATHS_MAX = 64

type Form = 'stored' | 'spec'

type SchemaOf<Own, In extends Form> = Own extends { readonly fields: infer Fields }
  ? z.ZodObject<ShapeOf<Fields, In>, z.core.$strict>
  : Own extends { readonly type: ValueType<infer Value> }
    ? z.ZodType<Value>
    : never

type Omitted<In extends Form> = In extends 'stored' ? { readonly isStored: false } : never

type ShapeOf<Table, In extends Form, Without = never> = {
  -readonly [Name in keyof Table as Table[Name] extends Omitted<In> | Without
    ? never
    : Name]: Table[Name] extends { readonly isRequired: true }
    ? SchemaOf<Table[Name], In>
    : z.ZodOptional<SchemaOf<Table[Name], In>>
}

/** The parser writes fields in this order, and a site's version is a hash of that JSON. */
function shapeOf(options: readonly (readonly [string, Option])[], form: Form): z.ZodRawShape {
  const stored = options.filter(([, option]) => option.isStored)
  const specOnly = form === 'spec' ? options.filter(([, option]) => !option.isStored) : []
  return Object.fromEntries(
    [...stored, ...specOnly].map(([name, option]) => [name, schemaOf(option, form)]),
  )
}

/** Sites and paths, in both forms, share the schema of a value. Building schemas is the largest part of a command's start. */
const VALUE_SCHEMAS = new Map<Option, z.ZodType>()

function schemaOf(option: Option, form: Form): z.ZodType {
  const schema = VALUE_SCHEMAS.get(option) ?? buildSchema(option, form)
  if (!('fields' in option)) VALUE_SCHEMAS.set(option, schema)
  return schema
}

function buildSchema(option: Option, form: Form): z.ZodType {
  const value =
    'fields' in option
      ? z.strictObject(shapeOf(Object.entries(option.fields), form))
      : option.type.schema(SCHEMAS)
  const schema = option.isRequired ? value : value.optional()
  const description = descriptionOf(option)
  return description === undefined ? schema : schema.describe(description)
}

function descriptionOf(option: Option): string | undefined {
  if ('fields' in option) return option.description
  const { help, description = `${help.charAt(0).toUpperCase()}${help.slice(1)}.` } = option
  return option.default === undefined ? description : `${description} Default: ${option.default}.`
}

function optionsIn(...scopes: readonly Scope[]): (readonly [string, Option])[] {
  return [...OPTIONS].filter(([, { scope }]) => scopes.includes(scope))
}

/** The site's own target serves all that no path covers; without one, that is 404. */
function siteShape<In extends Form>(form: In): ShapeOf<SiteOptions, In, { scope: 'path' }> {
  const shape = shapeOf(optionsIn('site', 'target', 'inherited'), form)
  return shape as ShapeOf<SiteOptions, In, { scope: 'path' }>
}

function pathShape<In extends Form>(form: In): ShapeOf<SiteOptions, In, { scope: 'site' }> {
  const shape = shapeOf([...optionsIn('path'), ...optionsIn('target', 'inherited')], form)
  return shape as ShapeOf<SiteOptions, In, { scope: 'site' }>
}

const PATH_FIELDS = {
  path: PATH.default('/').describe(
    '/api covers /api and /api/…. The longest wins. With suffixes or a pattern: where they apply.',
  ),
  exact: z.boolean().optional().describe('Only this very path.'),
  suffixes: z
    .array(
      z.string().regex(/^\.[\w.~-]{1,15}$/, 'must be a dot and 1 to 15 characters, such as .js'),
    )
    .min(1)
    .max(32)
    .optional()
    .describe('Only paths that end with one of these. The first entry that matches wins.'),
  pattern: z
    .string()
    .regex(
      /^[!-~]{1,300}$/,
      "must be 1 to 300 ASCII characters, without nginx's ~ or ~* before them; write \\s for a space",
    )
    .optional()
    .describe(
      'Only paths in which this regular expression matches. The first entry that matches wins.',
    ),
}

const storedPath = z.strictObject({ ...PATH_FIELDS, ...pathShape('stored') })
const specPath = z.strictObject({ ...PATH_FIELDS, ...pathShape('spec') })

export const siteSchema = z.strictObject({
  ...COMMON_FIELDS,
  ...siteShape('stored'),
  paths: z.array(storedPath).max(PATHS_MAX).optional(),
  defaults: z
    .enum(['1.3', '1.4'])
    .optional()
    .describe(
      'The release whose defaults the site has. A stored site without the field has those of 1.3. A write without it keeps the stored value, and gives a new site 1.4.',
    ),
})

const { dryRun, applied, ...FIELDS_OF_ALL_RULES } = COMMON_FIELDS

export const siteSpec = z.strictObject({
  ...FIELDS_OF_ALL_RULES,
  ...siteShape('spec'),
  paths: z.array(specPath).max(PATHS_MAX).optional(),
})

export type Site = z.output<typeof siteSchema>
export type SiteSpec = z.output<typeof siteSpec>
