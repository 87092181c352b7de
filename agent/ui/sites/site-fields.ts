/** The form of a site, and the way from its values to a spec and to a command. */
import { shortIfOpen } from '../../src/sites/model/sites/access.ts'
import type { SiteInfo } from '../../src/sites/model/sites/api-types.ts'
import { commandWords } from '../../src/sites/model/sites/command-words.ts'
import { BACKENDS } from '../../src/sites/model/sites/options/backends.ts'
import type { OptionGroup } from '../../src/sites/model/sites/options/option.ts'
import { isStream } from '../../src/sites/model/sites/options/streams.ts'
import { GROUPS, targetsOf } from '../../src/sites/model/sites/options/table.ts'
import { namesAcmeDirectory, TLS } from '../../src/sites/model/sites/options/tls.ts'
import { readValues } from '../../src/sites/model/sites/options/values.ts'
import type { SiteSpec } from '../../src/sites/model/sites/site.ts'
import {
  type FieldSpec,
  rowsAt,
  type Section,
  toSend,
  type Values,
  valueAt,
} from '../forms/fields.ts'
import { shellWord } from '../lib/format.ts'
import { groupFields, mainFields, targetChoice } from './option-fields.ts'

const NAME: FieldSpec = {
  path: 'name',
  label: 'Name',
  placeholder: 'shop.example',
  isRequired: true,
  isLocal: true,
  isHalf: true,
}

/** It is sent beside the spec. */
const BINDING: readonly FieldSpec[] = [
  { path: 'binding.kid', label: 'Account binding: key id' },
  { path: 'binding.hmacKey', label: 'Account binding: HMAC key' },
].map(field => ({ ...field, isHalf: true, isLocal: true, when: namesAcmeDirectory }))

function pathSection(group: OptionGroup): Section {
  return { title: group.title, fields: groupFields(group, 'path') }
}

function siteSection(group: OptionGroup): Section {
  const fields = groupFields(group, 'site')
  return {
    title: group.title,
    fields: group === TLS ? [...fields.flatMap(withStreamTls), ...BINDING] : fields,
  }
}

/** A site for TCP has no TLS unless it asks for it, so its choice begins differently. */
function withStreamTls(field: FieldSpec): FieldSpec[] {
  if (field.path !== 'tls') return [field]
  const sources = (field.options ?? []).filter(([value]) => value !== 'off')
  const options: FieldSpec['options'] = [
    ['off', 'None'],
    ...sources.map(([value, label]) => [value ?? 'auto', label] as const),
  ]
  return [
    { ...field, when: values => !isStream(values) },
    { ...field, options, when: isStream },
  ]
}

function hasFields({ fields }: Section): boolean {
  return fields.length > 0
}

const PATH: readonly Section[] = [
  {
    fields: [
      { path: 'path', label: 'Path', placeholder: '/api', isRequired: true, isHalf: true },
      targetChoice('path', "Where the site's requests go"),
      ...mainFields('path'),
      { path: 'exact', label: 'Only this very path', input: 'check', isHalf: true },
      {
        path: 'suffixes',
        label: 'Only these suffixes',
        placeholder: '.js .css',
        input: 'words',
        isHalf: true,
      },
      {
        path: 'pattern',
        label: 'Only this pattern',
        placeholder: '^/v[0-9]+/',
        hint: 'A regular expression.',
        isHalf: true,
      },
    ],
  },
  ...GROUPS.map(pathSection).filter(hasFields),
]

const PATHS: Section = {
  title: 'Paths',
  fields: [
    {
      path: 'paths',
      label: 'Path',
      input: 'rows',
      when: values => !isStream(values),
      hint: '/api covers /api and all below it; the longest wins. A path has the settings of the path or site around it, unless it has its own.',
      row: { noun: 'path', sections: PATH, fresh: { target: 'to' } },
    },
  ],
}

const FOLDED: readonly Section[] = GROUPS.flatMap(group =>
  group === BACKENDS ? [siteSection(group), PATHS] : siteSection(group),
).filter(hasFields)

const MAIN: readonly FieldSpec[] = [targetChoice('site', 'Only its paths'), ...mainFields('site')]

export function siteSections(isNew: boolean): Section[] {
  return [{ fields: isNew ? [NAME, ...MAIN] : MAIN }, ...FOLDED]
}

/** The empty `access` goes, or the path would stay public after its box is cleared. */
const PUBLIC = { public: true, access: undefined }

/** An empty `to` and an empty `access` mean something, so each has a field of its own. */
function withLocals(location: Values): Values {
  const { to, php, access, path } = location
  const target = targetsOf(location).join('+') || 'none'
  return {
    ...location,
    ...(JSON.stringify(to) === '[]'
      ? { target: target.replace('to', 'registered'), to: undefined }
      : { target }),
    ...(JSON.stringify(php) === '[]' && { php: ['none'] }),
    ...(path !== undefined && JSON.stringify(access) === '{}' && PUBLIC),
  }
}

function fromLocals({ target }: Values = {}): Partial<SiteSpec> {
  return String(target).startsWith('registered') ? { to: [] } : {}
}

export function valuesOf(spec: SiteSpec): Values {
  return withLocals({ ...spec, ...(spec.paths && { paths: spec.paths.map(withLocals) }) })
}

export function specOf(values: Values): SiteSpec {
  const { maintenance, paths, ...spec } = readValues(toSend(siteSections(true), values)) as SiteSpec
  const typed = rowsAt(values, 'paths')
  return {
    ...spec,
    ...fromLocals(values),
    ...(maintenance && { maintenance: { ...maintenance, on: maintenance.on === true } }),
    ...(paths && {
      paths: paths.map((path, at) => shortIfOpen({ ...path, ...fromLocals(typed[at]) })),
    }),
  }
}

export function specCommand(name: string, spec: SiteSpec, before?: SiteSpec): string {
  return ['raft-nginx', ...commandWords(name, spec, before).map(shellWord)].join(' ')
}

/** The command reads the HMAC key from a file. */
export function siteCommand(
  values: Values,
  stored: Pick<SiteInfo, 'name' | 'spec'> | null,
): string {
  const { name = stored?.name ?? 'NAME' } = values
  const kid = valueAt(values, 'binding.kid')
  return [
    specCommand(String(name), specOf(values), stored?.spec),
    ...(kid === undefined ? [] : ['--eab-kid', shellWord(String(kid)), '--eab-key-file eab.key']),
  ].join(' ')
}
