/** The form of a site, and the way from its values to a spec and to a command. */
import type { SiteInfo } from '../../src/model/sites/api-types.ts'
import { commandWords } from '../../src/model/sites/command-words.ts'
import type { SiteSpec } from '../../src/model/sites/site.ts'
import {
  type FieldSpec,
  rowsAt,
  type Section,
  toSend,
  type Values,
  valueAt,
} from '../forms/fields.ts'
import { shellWord } from '../lib/format.ts'
import { VISITOR_HINT } from '../rules/kind-forms.ts'
import { GROUP, REASON } from '../rules/rule-draft.ts'
import { access, PATH, REQUESTS, SERVERS, TARGETS, target } from './place-fields.ts'

const usesAcme = ({ tls = 'auto' }: Values): boolean => tls === 'auto' || tls === 'acme'

const HTTPS: Section = {
  title: 'Further names and HTTPS',
  fields: [
    {
      path: 'aliases',
      label: 'Further names',
      input: 'words',
      placeholder: 'www.shop.example',
      hint: 'Wildcards too.',
    },
    {
      path: 'tls',
      label: 'Certificate',
      input: 'choice',
      options: [
        [undefined, "Automatic: ACME, or the cluster's CA for internal names"],
        ['acme', 'ACME'],
        ['internal', "The cluster's CA"],
        ['imported', 'An imported certificate'],
        ['off', 'None: only HTTP'],
      ],
    },
    {
      path: 'keepHttp',
      label: 'Serve HTTP too, in place of the redirect to HTTPS',
      input: 'check',
      when: ({ tls }) => tls !== 'off',
    },
    { path: 'acme.email', label: 'E-mail for the CA', isHalf: true, when: usesAcme },
    {
      path: 'acme.directory',
      label: 'ACME directory',
      placeholder: "Let's Encrypt",
      isHalf: true,
      when: usesAcme,
    },
    ...(
      [
        {
          path: 'acme.ca',
          label: 'Root certificate of that URL',
          input: 'area',
          hint: 'PEM, for a private CA.',
        },
        { path: 'binding.kid', label: 'Account binding: key id', isHalf: true, isLocal: true },
        {
          path: 'binding.hmacKey',
          label: 'Account binding: HMAC key',
          isHalf: true,
          isLocal: true,
        },
      ] as const
    ).map(field => ({
      ...field,
      when: (values: Values) => usesAcme(values) && valueAt(values, 'acme.directory') !== undefined,
    })),
    {
      path: 'acme.dns',
      label: 'Prove the names by DNS, as for wildcards',
      input: 'check',
      when: usesAcme,
    },
  ],
}

const LIMIT: readonly FieldSpec[] = [
  { path: 'rate', label: 'Rate', placeholder: '100/s', isRequired: true, isHalf: true },
  { path: 'burst', label: 'Burst', input: 'number', isHalf: true },
  { path: 'path', label: 'Only this path', placeholder: '/login', isHalf: true },
  { path: 'by', label: 'Count by', placeholder: 'ip', hint: VISITOR_HINT, isHalf: true },
]

export function siteSections(isNew: boolean): Section[] {
  const name: FieldSpec = {
    path: 'name',
    label: 'Name',
    placeholder: 'shop.example',
    isRequired: true,
    isLocal: true,
    isHalf: true,
  }
  return [
    { fields: [...(isNew ? [name] : []), ...target('Only its paths')] },
    HTTPS,
    SERVERS,
    {
      title: 'Paths',
      fields: [
        {
          path: 'paths',
          label: 'Path',
          input: 'rows',
          hint: '/api covers /api and all below it; the longest wins. A path has the settings of the path or site around it, unless it has its own.',
          row: { noun: 'path', sections: PATH, fresh: { target: 'to' } },
        },
      ],
    },
    {
      title: 'Rate limits',
      fields: [
        {
          path: 'limits',
          label: 'Limit',
          input: 'rows',
          hint: 'They count over all gateways.',
          row: { noun: 'limit', sections: [{ fields: LIMIT }] },
        },
      ],
    },
    { title: 'Access', fields: access(() => true) },
    ...REQUESTS,
    {
      title: 'Maintenance and note',
      fields: [
        {
          path: 'maintenance.on',
          label: 'Closed for maintenance, with status 503',
          input: 'check',
        },
        {
          path: 'maintenance.except',
          label: 'Paths that stay open',
          input: 'lines',
          placeholder: '/health',
        },
        { path: 'maintenance.page', label: 'Maintenance page', input: 'area', hint: 'HTML.' },
        { path: 'off', label: 'Off: kept, but not served', input: 'check' },
        {
          path: 'expires',
          label: 'Ends at',
          hint: 'ISO 8601, such as 2030-01-31T12:00:00Z. Empty: never.',
        },
        REASON,
      ],
    },
    { title: 'Gateways', fields: [GROUP] },
  ]
}

/** An empty `to` and an empty `access` mean something, so each has a field of its own. */
function withLocals(place: Values): Values {
  const { to, access, path } = place
  const [target = 'none'] = TARGETS.find(([name]) => place[name] !== undefined) ?? []
  return {
    ...place,
    ...(JSON.stringify(to) === '[]' ? { target: 'registered', to: undefined } : { target }),
    ...(path !== undefined && JSON.stringify(access) === '{}' && { isOpen: true }),
  }
}

function fromLocals({ target, isOpen }: Values = {}): Partial<SiteSpec> {
  return { ...(target === 'registered' && { to: [] }), ...(isOpen === true && { access: {} }) }
}

export function valuesOf(spec: SiteSpec): Values {
  return withLocals({ ...spec, ...(spec.paths && { paths: spec.paths.map(withLocals) }) })
}

export function specOf(values: Values): SiteSpec {
  const { maintenance, paths, ...spec } = toSend(siteSections(true), values) as SiteSpec
  const typed = rowsAt(values, 'paths')
  return {
    ...spec,
    ...fromLocals(values),
    ...(maintenance && { maintenance: { ...maintenance, on: maintenance.on === true } }),
    ...(paths && { paths: paths.map((path, at) => ({ ...path, ...fromLocals(typed[at]) })) }),
  }
}

export function specCommand(name: string, spec: SiteSpec, before?: SiteSpec): string {
  return ['raft-nginx', ...commandWords(name, spec, before).map(shellWord)].join(' ')
}

/** The command reads the HMAC key from a file. */
export function siteCommand(
  values: Values,
  stored: Pick<SiteInfo, 'name' | 'spec'> | null,
  isForced = false,
): string {
  const { name = stored?.name ?? 'NAME' } = values
  const kid = valueAt(values, 'binding.kid')
  return [
    specCommand(String(name), specOf(values), stored?.spec),
    ...(kid === undefined ? [] : ['--eab-kid', shellWord(String(kid)), '--eab-key-file eab.key']),
    ...(isForced ? ['--force'] : []),
  ].join(' ')
}
