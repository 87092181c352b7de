/** A site as the options of `site set`. Imports neither Node nor zod, so that the page can show the equal command. */
import { locationsOf, pathKey, type SpecLocation } from './parts.ts'
import type { SiteSpec } from './site.ts'

/** By option, without its dashes: the field that it sets. After `--path`, these concern that path. */
export const PLACE_OPTIONS = {
  to: 'to',
  backup: 'backup',
  check: 'check',
  balance: 'balance',
  'slow-start': 'slowStart',
  pool: 'pool',
  protocol: 'protocol',
  'server-name': 'serverTls.name',
  'server-ca': 'serverTls.ca',
  verify: 'serverTls.verify',
  strip: 'strip',
  redirect: 'redirect',
  status: 'status',
  'keep-path': 'keepPath',
  directory: 'directory',
  fallback: 'fallback',
  allow: 'access.allow',
  deny: 'access.deny',
  user: 'access.users',
  'auth-url': 'access.service.url',
  'auth-header': 'access.service.headers',
  'sign-in': 'access.service.signIn',
  header: 'headers',
  'request-header': 'requestHeaders',
  'body-size': 'bodySize',
  'server-timeout': 'timeout',
  'connect-timeout': 'connectTimeout',
  compress: 'compress',
  cache: 'cache',
  'credential-header': 'credentialHeaders',
  'cache-shared': 'cacheShared',
  'serve-scripts': 'serveScripts',
} as const

/** These always concern the whole site. */
export const SITE_OPTIONS = {
  tls: 'tls',
  'keep-http': 'keepHttp',
  'acme-directory': 'acme.directory',
  'acme-ca': 'acme.ca',
  email: 'acme.email',
  dns: 'acme.dns',
  maintenance: 'maintenance.on',
  'maintenance-page': 'maintenance.page',
  'maintenance-except': 'maintenance.except',
  off: 'off',
  until: 'expires',
  reason: 'reason',
  group: 'group',
} as const

/** Switches whose default is off. */
export const OFF_BY_DEFAULT: readonly string[] = [
  'strip',
  'keep-path',
  'keep-http',
  'dns',
  'maintenance',
  'off',
]

/** Where a missing option does not mean none. */
const DEFAULTS: Readonly<Record<string, string>> = {
  tls: 'auto',
  group: 'all',
  check: 'default',
  protocol: 'http',
  status: '301',
  verify: 'on',
  compress: 'default',
  'cache-shared': 'default',
  'serve-scripts': 'default',
  'body-size': 'default',
  'server-timeout': 'default',
  'connect-timeout': 'default',
}

const SHOWN_CHARS_MAX = 80

/** One thing that a site sets. */
interface Setting {
  readonly words: readonly string[]
  /** for people; without secrets */
  readonly text: string
}

/** By `pathKey`, then by the name that `--unset` takes, such as `cache` or `header:X-Frame-Options`. */
type Settings = ReadonlyMap<string, ReadonlyMap<string, Setting>>

/**
 * The arguments of `raft-nginx` that make this site. A user with a password in place of a hash is only named, since the command
 * asks for the password.
 * @param before the site as it is stored; the words then name only what differs
 */
export function commandWords(name: string, spec: SiteSpec, before?: SiteSpec | null): string[] {
  const old = settingsOf(before ?? {})
  const all = settingsOf(spec)
  const gone = (before?.paths ?? []).map(pathKey).filter(key => !hasPath(spec, key))
  const keys = new Set([...all.keys(), ...old.keys()])
  const words = [...keys].flatMap(key => {
    const own = changedWords(
      gone.includes(key) ? limitsIn(old.get(key)) : old.get(key),
      all.get(key),
    )
    if (key === '') return [...own, ...gone.flatMap(each => ['--remove-path', each])]
    const scope = key.startsWith('=') ? ['--exact-path', key.slice(1)] : ['--path', key]
    return own.length === 0 ? [] : [...scope, ...own]
  })
  return ['site', 'set', name, ...words]
}

/** As `commandWords`, for a shell. */
export function commandLine(name: string, spec: SiteSpec, before?: SiteSpec | null): string {
  const quoted = (word: string): string =>
    /^[\w./:@,+-][\w./:@,+=-]*$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
  return ['raft-nginx', ...commandWords(name, spec, before)].map(quoted).join(' ')
}

/** Such as `limit 100/s` and `/api: to 10.0.0.8:80`. */
export function settingLines(spec: SiteSpec): string[] {
  return [...settingsOf(spec)].flatMap(([key, settings]) =>
    [...settings].map(
      ([name, { text }]) =>
        `${key && `${key}: `}${name === 'off' ? 'switched off' : `${name} ${text}`}`,
    ),
  )
}

/** Such as `limit 100/s → 200/s` and `/api: cache none → on`. */
export function changeLines(before: SiteSpec, after: SiteSpec): string[] {
  const old = settingsOf(before)
  const all = settingsOf(after)
  return [...new Set([...all.keys(), ...old.keys()])].flatMap(key => {
    const names = new Set([...(all.get(key)?.keys() ?? []), ...(old.get(key)?.keys() ?? [])])
    return [...names].flatMap(name => {
      const from = old.get(key)?.get(name)
      const to = all.get(key)?.get(name)
      if (isSame(from, to)) return []
      return `${key && `${key}: `}${changeText(name, from, to)}`
    })
  })
}

function changeText(name: string, from: Setting | undefined, to: Setting | undefined): string {
  if (name === 'off') return to ? 'switched off' : 'switched on'
  if (from?.text === to?.text) return `${name} is replaced`
  const none = OFF_BY_DEFAULT.includes(name) ? 'off' : (DEFAULTS[name] ?? 'none')
  return `${name} ${from?.text ?? none} → ${to?.text ?? none}`
}

function hasPath({ paths = [] }: SiteSpec, key: string): boolean {
  return paths.some(path => pathKey(path) === key)
}

/** They stay when their path is removed. */
function limitsIn(settings: ReadonlyMap<string, Setting> | undefined): Map<string, Setting> {
  return new Map([...(settings ?? [])].filter(([name]) => name === 'limit'))
}

function isSame(one: Setting | undefined, other: Setting | undefined): boolean {
  return JSON.stringify(one?.words) === JSON.stringify(other?.words)
}

function changedWords(
  old: ReadonlyMap<string, Setting> = new Map(),
  all: ReadonlyMap<string, Setting> = new Map(),
): string[] {
  const changed = [...all].filter(([name, setting]) => !isSame(old.get(name), setting))
  const isReset = (name: string): boolean =>
    name === 'limit' && !isSame(old.get(name), all.get(name))
  const unset = [...old.keys()].filter(name => !all.has(name) || isReset(name))
  const words = changed.map(([, { words }]) => words)
  // The aliases are arguments, so they come first.
  const first = changed[0]?.[0] === 'aliases' ? (words.shift() ?? []) : []
  return [...first, ...(unset.length > 0 ? ['--unset', ...unset] : []), ...words.flat()]
}

function settingsOf(spec: SiteSpec): Settings {
  const all = new Map(locationsOf(spec).map(([, place]) => [pathKey(place), ofPlace(place)]))
  const { aliases = [], limits = [] } = spec
  const names =
    aliases.length === 0 ? [] : [['aliases', { words: aliases, text: aliases.join(' ') }] as const]
  all.set('', new Map([...names, ...(all.get('') ?? []), ...ofOptions(SITE_OPTIONS, spec)]))
  for (const { rate, burst, by, path = '/' } of limits) {
    const key = path === '/' ? '' : pathKey({ path })
    const settings = all.get(key) ?? new Map<string, Setting>()
    const more = [
      ...(burst === undefined ? [] : ['--burst', `${burst}`]),
      ...(by ? ['--by', by] : []),
    ]
    const earlier = settings.get('limit')
    all.set(
      key,
      settings.set('limit', {
        words: [...(earlier?.words ?? []), '--limit', rate, ...more],
        text: `${earlier ? `${earlier.text}, ` : ''}${[rate, ...more].join(' ').replaceAll('--', '')}`,
      }),
    )
  }
  return all
}

function ofPlace(place: SpecLocation): Map<string, Setting> {
  const settings = new Map(ofOptions(PLACE_OPTIONS, place))
  const { access, path } = place
  for (const user of Object.keys(access?.passwords ?? {}))
    settings.set(`user:${user}`, { words: ['--user', user], text: 'with a password' })
  if (path !== undefined && access !== undefined && Object.keys(access).length === 0)
    settings.set('public', { words: ['--public'], text: 'on' })
  return settings
}

export function valueAt(object: object, field: string): unknown {
  return field.split('.').reduce<unknown>((value, name) => Reflect.get(value ?? {}, name), object)
}

function ofOptions(options: Readonly<Record<string, string>>, place: object): [string, Setting][] {
  return Object.entries(options).flatMap(([name, field]): [string, Setting][] => {
    const value = valueAt(place, field)
    if (value === undefined || (value === false && OFF_BY_DEFAULT.includes(name))) return []
    if (Array.isArray(value) && value.length === 0 && name !== 'to') return []
    if (typeof value !== 'object' || Array.isArray(value)) return [[name, settingOf(name, value)]]
    return Object.entries(value ?? {}).map(([key, text]) => [
      `${name}:${key}`,
      name === 'user'
        ? { words: ['--user', `${key}:${text}`], text: 'with a password' }
        : { words: [`--${name}`, `${key}: ${text}`.trim()], text: shown(text) },
    ])
  })
}

function settingOf(name: string, value: unknown): Setting {
  if (value === true) return { words: [`--${name}`], text: 'on' }
  if (value === false || (name === 'tls' && value === 'off'))
    return { words: [`--no-${name}`], text: 'off' }
  const values = [value].flat().map(String)
  if (Array.isArray(value))
    return {
      words: [`--${name}`, ...(values.length > 0 ? values : ['none'])],
      text: values.join(' ') || '(empty)',
    }
  const [text = ''] = values
  return {
    words: /^-|^$/.test(text) ? [`--${name}=${text}`] : [`--${name}`, text],
    text: shown(text),
  }
}

function shown(text: string): string {
  if (text === '') return '(empty)'
  return text.length > SHOWN_CHARS_MAX || /\p{Cc}/u.test(text)
    ? `(${text.length} characters)`
    : text
}
