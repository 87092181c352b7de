/** Changes of a site, made from the table of options and from the behaviours of a backend. Nothing here says which do harm. */
import { isDeepStrictEqual } from 'node:util'
import { valueAt } from '../../../agent/src/sites/model/sites/options/option.ts'
import { VALUE_FIELDS } from '../../../agent/src/sites/model/sites/options/table.ts'
import { type SiteSpec, siteSpec } from '../../../agent/src/sites/model/sites/site.ts'
import { examplesOf } from '../../../agent/test/sites/site/option-examples.ts'
import { withValue } from '../../../agent/ui/forms/fields.ts'
import { BEHAVIOURS, type Behaviour, EXTENTS, type Extent, wrongPage } from './application.ts'

/** In the words of the examples: `localSpec` puts a site's own name and servers in. */
export interface Mutation {
  readonly label: string
  readonly before: SiteSpec
  /** null: the site is removed */
  readonly after: SiteSpec | null
  /** of the server `NEXT` */
  readonly release?: Release
  /** It says in so many words that visitors are to be redirected or refused, or that a name is to go. */
  readonly isDeliberate?: boolean
}

export interface Release {
  readonly behaviour: Behaviour
  readonly extent: Extent
}

/** Each is `127.0.0.1:PORT`. */
export interface Servers {
  readonly stable: readonly [string, string]
  readonly next: string
  readonly closed: string
}

/** What stands in for the hosts and directories of the examples. */
export interface Surroundings extends Servers {
  readonly directory: string
}

/** As a trial names its sites. */
export const SITE_NAME = /s\d+\.example/

const DELIBERATE_OPTIONS = /^(?:redirect|access|limits|maintenance)\b/
const NAME = 'shop.example'
const NEXT = 'next-release'
const CLOSED = 'closed-port'
const BASE = { aliases: [`www.${NAME}`], to: ['10.0.3.8:80', '10.0.3.9:80'] }

export function allMutations(): Mutation[] {
  return [...ofOptions(), ...ofReleases(), ...ofNames()].filter(each => !needsAcme(each))
}

/** The leader refuses such a site unless it reaches the CA, and a trial has none. */
function needsAcme({ before, after }: Mutation): boolean {
  return [before, after].some(spec => spec?.tls === 'acme' || spec?.acme !== undefined)
}

/** Each option is added with its example and removed again, on the site and on a path; and once with variants of the example. */
function ofOptions(): Mutation[] {
  return VALUE_FIELDS.flatMap(field =>
    examplesOf(field).flatMap(({ level, spec, without }, at) => {
      const label = `${field.path} on a ${level}`
      const withAlias = (own: SiteSpec): SiteSpec => ({ aliases: BASE.aliases, ...own })
      // Without a target option such as `directory`, the site would serve nothing. So its earlier version gets the usual backend.
      const isBare = field.option.target !== undefined && level === 'site'
      const before = withAlias(isBare ? { ...without, to: BASE.to } : without)
      const variants = (at === 0 ? variantsOf(field.option.example) : []).map(value => {
        const [path] = spec.paths ?? []
        const isOnPath = level === 'path' && path && valueAt(path, field.path) !== undefined
        const after = isOnPath
          ? { ...spec, paths: [withValue(path, field.path, value) as typeof path] }
          : withValue(spec, field.path, value)
        return {
          label: `set ${label} to ${JSON.stringify(value)}`,
          before,
          after: withAlias(after),
        }
      })
      return [
        { label: `set ${label}`, before, after: withAlias(spec) },
        { label: `unset ${label}`, before: withAlias(spec), after: before },
        ...variants,
      ].map(mutation => ({ ...mutation, isDeliberate: DELIBERATE_OPTIONS.test(field.path) }))
    }),
  ).filter(
    ({ before, after }) => !isDeepStrictEqual(before, after) && siteSpec.safeParse(after).success,
  )
}

/** The smallest value of its kind, and parts of a list. */
function variantsOf(example: unknown): unknown[] {
  if (Array.isArray(example) && example.length > 1) return [example.slice(0, 1), example.slice(-1)]
  if (typeof example === 'number') return [1]
  // One of the two is valid: minutes and megabytes look alike.
  return typeof example === 'string' && /^\d+[smhk]$/.test(example) ? ['1s', '1k'] : []
}

function ofReleases(): Mutation[] {
  const release = (label: string, behaviour: Behaviour, extent: Extent): Mutation => ({
    label: `a release that ${label}`,
    before: BASE,
    after: { ...BASE, to: [NEXT] },
    release: { behaviour, extent },
  })
  return [
    ...Object.entries(BEHAVIOURS).flatMap(([what, behaviour]) =>
      Object.entries(EXTENTS).map(([when, extent]) =>
        release(`${what} ${when}`, behaviour, extent),
      ),
    ),
    release('shows a wrong page', wrongPage, () => true),
    { label: 'a closed port', before: BASE, after: { ...BASE, to: [CLOSED] } },
  ]
}

function ofNames(): Mutation[] {
  const withAliases = (...names: string[]): SiteSpec => ({
    ...BASE,
    aliases: names.map(name => `${name}.${NAME}`),
  })
  return [{}, { tls: 'off' } as const].flatMap(scheme => {
    const change = (label: string, before: SiteSpec, after: SiteSpec | null): Mutation => ({
      label: `${label} by ${'tls' in scheme ? 'HTTP' : 'HTTPS'}`,
      before: { ...before, ...scheme },
      after: after && { ...after, ...scheme },
    })
    return [
      change('remove a site', BASE, null),
      change('replace the alias', BASE, withAliases('new')),
      {
        ...change('remove the alias', withAliases('www', 'old'), withAliases('old')),
        isDeliberate: true,
      },
      change('add an alias', BASE, withAliases('www', 'new')),
      change('remove an unused alias', withAliases('www', 'old'), BASE),
    ]
  })
}

/** Every server, URL and directory becomes one of ours, so no example leads away from this host. */
export function localSpec(spec: SiteSpec, name: string, around: Surroundings): SiteSpec {
  const { stable, next, closed, directory } = around
  const text = JSON.stringify(spec)
    .replace(/"backup":\[[^\]]*\]/g, `"backup":["${NEXT}"]`)
    .replace(/\b\d+\.\d+\.\d+\.(\d+):\d+/g, (_, last) => stable[Number(last) % 2] ?? '')
    .replace(/(https?:\/\/)[\w.-]+(?::\d+)?/g, (url, scheme) =>
      stable.some(own => url.endsWith(own)) ? url : scheme + closed,
    )
    .replace(/"unix:[^"]+"/g, `"${closed}"`)
    .replace(/\/var\/www\/\w+/g, directory)
    .replaceAll(NEXT, next)
    .replaceAll(CLOSED, closed)
    .replaceAll(NAME, name)
  return JSON.parse(text)
}
